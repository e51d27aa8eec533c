package main

import (
	"fmt"
	"slices"
	"testing"

	"github.com/fencelock/fencelock/internal/test/testserver"
)

// No contender may be fast because it does less. The second sale of a cart shows that it reads.
func TestACartSellsEachOfItsArticles(t *testing.T) {
	t.Parallel()
	t.Run("one article", func(t *testing.T) { testCartsSell(t, 1) })
	t.Run("many articles", func(t *testing.T) { testCartsSell(t, 50) })
}

func testCartsSell(t *testing.T, articles int) {
	const rounds = 2
	redis, m := testserver.StartRedis(t), newMachine()
	t.Cleanup(func() { _ = m.Stop() })
	for _, c := range contenders {
		if c.shopFor(articles) == nil {
			continue
		}
		t.Run(c.who, func(t *testing.T) {
			addrs, sold := []string{redis.Addr()}, func() int { return sumOfKeys(redis, "*:sold") }
			if c.kind == "pg" {
				if testing.Short() {
					t.Skip("starts a server")
				}
				if err := m.server("pg").missing; err != nil {
					t.Fatal(err)
				}
				addrs = m.server("pg").addrs()
				sold = func() int { return soldOnPG(t, addrs) }
			}
			s, err := c.shopFor(articles)(addrs)
			if err != nil {
				t.Fatal(err)
			}
			defer s.Close()
			before, same := sold(), cartJob{articles: articles, prefix: "{" + c.who + "}"}.pick(maxJobs-1)
			for range rounds {
				if err = s.Sell(t.Context(), same); err != nil {
					t.Fatal(err)
				}
			}
			if got := sold() - before; got != articles*rounds {
				t.Errorf("%d carts of %d articles have sold %d", rounds, articles, got)
			}
		})
	}
}

func soldOnPG(t *testing.T, addrs []string) (sold int) {
	p, err := pool(addrs)
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	if err = p.QueryRow(t.Context(), "SELECT sum(sold) FROM stock").Scan(&sold); err != nil {
		t.Fatal(err)
	}
	return sold
}

// Otherwise cart would measure the wait for an article.
func TestShelvesHaveNoArticleInCommon(t *testing.T) {
	var names []string
	for shelf := range maxJobs {
		names = append(names, cartJob{articles: shelfSize}.pick(shelf).names...)
	}
	if slices.Sort(names); len(slices.Compact(names)) != maxJobs*shelfSize {
		t.Error("an article is on two shelves, or twice in a cart")
	}
}

func TestCartStandsForAllOfItsSizes(t *testing.T) {
	chosen, err := choose("cart")
	var got []string
	for _, w := range chosen {
		got = append(got, fmt.Sprint(w.articles, " from ", w.goroutines))
	}
	if want := []string{"1 from 1", "5 from 1", "20 from 1", "1 from 16", "5 from 16", "20 from 16"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q and %v, want %q", got, err, want)
	}
}
