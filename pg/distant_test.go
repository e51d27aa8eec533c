package pg_test

import (
	"testing"

	"github.com/jackc/pgx/v5/stdlib"

	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/pg/pgsql"
)

func TestADistantClientIsServedBesideABusyName(t *testing.T) {
	t.Parallel()
	for name, create := range styles {
		t.Run(name, func(t *testing.T) {
			runDistant(t, func(url string) testlock.Member {
				l, err := create(connect(t, url))
				return testlock.Open(t, l, err)
			})
		})
	}
	t.Run("pgsql", func(t *testing.T) {
		runDistant(t, func(url string) testlock.Member {
			db := stdlib.OpenDB(*connect(t, url).Config().ConnConfig)
			t.Cleanup(func() { _ = db.Close() })
			l, err := pgsql.NewLease(db)
			return testlock.Open(t, l, err)
		})
	})
}

func runDistant(t *testing.T, open func(url string) testlock.Member) {
	s := database(t)
	link := testserver.Link{Proxy: testserver.NewProxy(t, s.Addr())}
	testlock.Distant{
		Near:  func() testlock.Member { return open(s.URL()) },
		Far:   open(s.Via(link.Addr())),
		Delay: link.Delay,
	}.Run(t)
}
