package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5"
	promclient "github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel/exporters/prometheus"
	"go.opentelemetry.io/otel/sdk/metric"
	"golang.org/x/sync/errgroup"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/examples/internal/recipetest"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/mem"
	fencelockotel "github.com/fencelock/fencelock/otel"
	"github.com/fencelock/fencelock/pg"
	"github.com/fencelock/fencelock/redis"
)

// overriding is a Locker whose options win over those of a call.
type overriding struct {
	fencelock.Locker
	opts []fencelock.Option
}

func (o overriding) Acquire(
	ctx context.Context, name string, opts ...fencelock.Option,
) (fencelock.Lock, error) {
	return o.Locker.Acquire(ctx, name, slices.Concat(opts, o.opts)...)
}

// patient returns a Locker whose locks and waits survive a stall. It notices no loss in a test.
func patient(locker fencelock.Locker) fencelock.Locker {
	opts := []fencelock.Option{fencelock.TTL(time.Hour), fencelock.Wait(time.Hour)}
	return overriding{locker, opts}
}

func memLocker(t *testing.T, server *mem.Server) fencelock.Locker {
	locker, err := mem.New(server)
	return testlock.Open(t, locker, err)
}

func discounted(_ context.Context, total int64) (int64, error) { return 1000 - total/10, nil }

// openShop returns a shop on a new database, with locks in memory.
func openShop(t *testing.T) (shop, database) {
	db := newDatabase(t)
	unused, pool, err := pg.Open(db.URL())
	testlock.Open(t, unused, err)
	t.Cleanup(pool.Close)
	require.NoError(t, pg.Migrate(t.Context(), pool))
	locker := patient(memLocker(t, mem.NewServer()))
	return shop{pool: pool, locker: locker, askPrice: discounted}, db
}

// put calls the handler, and returns the status of its answer.
func put(t *testing.T, s shop, cart, request string) int {
	r := httptest.NewRequestWithContext(t.Context(), http.MethodPut, "/", nil)
	r.SetPathValue("cart", cart)
	r.SetPathValue("request", request)
	answer := httptest.NewRecorder()
	s.putItem(answer, r)
	return answer.Code
}

// The primary key alone would keep the data right, but the repeat would never succeed.
func TestARepeatedRequestSucceedsAndAddsNothing(t *testing.T) {
	t.Parallel()
	s, db := openShop(t)
	for _, cart := range []string{"7", "7", "8"} {
		require.Equal(t, http.StatusNoContent, put(t, s, cart, "a"))
	}
	require.Equal(t, []string{"7|a|1000", "8|a|1000"}, db.items())
}

func TestAFullCartRefusesOnlyNewRequests(t *testing.T) {
	t.Parallel()
	s, db := openShop(t)
	db.Exec("INSERT INTO items VALUES (7, 'a', 5000)")
	require.Equal(t, http.StatusUnprocessableEntity, put(t, s, "7", "b"))
	require.Equal(t, http.StatusNoContent, put(t, s, "7", "a"))
	require.Equal(t, []string{"7|a|5000"}, db.items())
}

func TestABadIDIsRefusedBeforeTheLock(t *testing.T) {
	t.Parallel()
	for _, cart := range []string{"", "x", "1.5", " 7", "9223372036854775808"} {
		require.Equal(t, http.StatusBadRequest, put(t, shop{}, cart, "a"), "%q", cart)
	}
	for _, request := range []string{"", "a b", "a\n", "\x00", "\xff", strings.Repeat("a", 65)} {
		require.Equal(t, http.StatusBadRequest, put(t, shop{}, "7", request), "%q", request)
	}
}

func TestABusyCartIsAConflictInEverySpelling(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server := mem.NewServer()
		testlock.Acquire(t, memLocker(t, server), "carts/42")
		s := shop{locker: memLocker(t, server)}
		for _, cart := range []string{"42", "042", "+42"} {
			began := time.Now()
			require.Equal(t, http.StatusConflict, put(t, s, cart, "a"))
			require.Less(t, time.Since(began), 10*time.Second, "Wait ends well before the deadline")
		}
	})
}

func TestAFailedRequestHasADeadlineAndCanBeRepeated(t *testing.T) {
	t.Parallel()
	s, db := openShop(t)
	failing := s
	failing.askPrice = func(ctx context.Context, _ int64) (int64, error) {
		_, hasDeadline := ctx.Deadline()
		require.True(t, hasDeadline)
		return 0, errors.New("the price service is down")
	}
	require.Equal(t, http.StatusServiceUnavailable, put(t, failing, "7", "a"))
	require.Equal(t, http.StatusNoContent, put(t, s, "7", "a"))
	require.Equal(t, []string{"7|a|1000"}, db.items())
}

func TestAddingAnItemSurvivesFaults(t *testing.T) {
	t.Parallel()
	recipetest.CheckFaults(t, func(t *testing.T) recipetest.Wrapper {
		s, db := openShop(t)
		server := mem.NewServer()
		s.locker = memLocker(t, server)
		return recipetest.Wrapper{
			Call: func(ctx context.Context, work recipetest.Work) error {
				s.askPrice = func(ctx context.Context, _ int64) (int64, error) {
					return 1, work(ctx)
				}
				return s.addItem(ctx, 7, "a")
			},
			Results: func() int { return len(db.items()) },
			Lose:    func() { server.Expire("carts/7") },
		}
	})
}

func TestReplicasPriceEachItemFromTheItemsBeforeIt(t *testing.T) {
	t.Parallel()
	s, db := openShop(t)
	ctx := testlock.Long(t)
	var replicas errgroup.Group
	for range 3 {
		locker, err := pg.OpenLease(s.pool.Config())
		replica := s
		replica.locker = patient(testlock.Open(t, locker, err))
		for request := range 4 { // every replica gets every request
			replicas.Go(func() error { return replica.addItem(ctx, 7, fmt.Sprint(request)) })
		}
	}
	require.NoError(t, replicas.Wait())
	require.Equal(t, []string{"1000", "900", "810", "729"},
		db.Strings("SELECT price FROM items ORDER BY price DESC"))
}

// The first holder writes while the second one has only read, so the read must be fenced, too.
func TestTheFenceRefusesAHolderWhoseLockRedisHasLost(t *testing.T) {
	t.Parallel()
	server := testserver.StartRedis(t)
	client := goredis.NewClient(&goredis.Options{Addr: server.Addr(), ReadTimeout: time.Minute})
	t.Cleanup(func() { client.Close() })
	first, db := openShop(t)
	second := first
	for _, s := range []*shop{&first, &second} {
		locker, err := redis.New(client, fencelock.Holder(""))
		s.locker = patient(testlock.Open(t, locker, err))
	}
	ctx := testlock.Long(t)
	secondHasRead, signalRead := context.WithCancel(ctx)
	defer signalRead()
	firstHasEnded, signalEnd := context.WithCancel(ctx)
	defer signalEnd()
	var overtaking errgroup.Group
	first.askPrice = func(ctx context.Context, total int64) (int64, error) {
		server.Do("FLUSHALL")
		overtaking.Go(func() error { return second.addItem(testlock.Long(t), 7, "b") })
		<-secondHasRead.Done()
		return discounted(ctx, total)
	}
	second.askPrice = func(ctx context.Context, total int64) (int64, error) {
		signalRead()
		<-firstHasEnded.Done()
		return discounted(ctx, total)
	}

	require.ErrorIs(t, first.addItem(ctx, 7, "a"), fencelock.ErrStale)
	signalEnd()
	require.NoError(t, overtaking.Wait())
	require.Equal(t, []string{"7|b|1000"}, db.items())
}

// docs/metrics.md quotes this test.
func TestARefusedWriteIsCounted(t *testing.T) {
	t.Parallel()
	registry := promclient.NewRegistry()
	exporter, err := prometheus.New(prometheus.WithRegisterer(registry))
	require.NoError(t, err)
	provider := metric.NewMeterProvider(metric.WithReader(exporter))
	metrics, err := fencelockotel.New(fencelockotel.MeterProvider(provider))
	require.NoError(t, err)
	s, _ := openShop(t)
	ctx, pool, name := testlock.Long(t), s.pool, "carts/7"
	write := func(pgx.Tx) error { return nil }
	for _, token := range []fencelock.Token{2, 1} {
		err = pg.WithFence(ctx, pool, name, token, write)
		metrics.Checked(ctx, name, err)
	}

	page := httptest.NewRecorder()
	promhttp.HandlerFor(registry, promhttp.HandlerOpts{}).
		ServeHTTP(page, httptest.NewRequestWithContext(ctx, http.MethodGet, "/metrics", nil))
	require.Regexp(t, `(?m)^fencelock_fence_checks_total\{fencelock_result="refused".*\} 1$`,
		page.Body.String())
}
