package pg_test

import (
	"context"
	"fmt"
	"reflect"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/pg"
)

func openURL(t *testing.T, url string, opts ...fencelock.Option) (*pg.Locker, *pgxpool.Pool) {
	t.Helper()
	locker, pool, err := pg.Open(url, opts...)
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	return testlock.Open(t, locker, err), pool
}

func TestTheURLWinsOverTheDefaultsOfOpen(t *testing.T) {
	t.Parallel()
	s := database(t)
	for params, want := range map[string]string{
		"":                                     "8 8s",
		"&pool_max_conns=1&connect_timeout=30": "1 30s",
		"&pool_max_conns=4&connect_timeout=0":  "4 8s", // 4 is pgx's own default on a small machine
		"&pool_min_conns=9":                    "9 8s",
		"&application_name=pool_max_conns":     "8 8s",
	} {
		_, pool := openURL(t, s.URL()+params)
		config := pool.Config()
		assert.Equal(t, want, fmt.Sprint(config.MaxConns, " ", config.ConnConfig.ConnectTimeout), params)
		dial := runtime.FuncForPC(reflect.ValueOf(config.ConnConfig.DialFunc).Pointer())
		assert.Contains(t, dial.Name(), "sqldial.Dialer", params) // connect_timeout sets another one
	}
	_, pool := openURL(t, "host=/run/postgresql@17 pool_max_conns = 20")
	assert.EqualValues(t, 20, pool.Config().MaxConns)
}

func TestOpenHasADefaultTTL(t *testing.T) {
	t.Parallel()
	s := database(t)
	byDefault, _ := openURL(t, s.URL())
	given, _ := openURL(t, s.URL(), fencelock.TTL(time.Hour))
	testlock.Acquire(t, byDefault, "default")
	testlock.Acquire(t, given, "given")
	assert.Equal(t, []string{"45", "3600"},
		s.Strings("SELECT ttl / 1000000 FROM fencelock_locks ORDER BY ttl"))
}

// A service can start during an outage, and no table is created behind the back of its owner.
func TestOpenSendsNothing(t *testing.T) {
	t.Parallel()
	s := testserver.EmptyPostgres(t)
	proxy := testserver.NewProxy(t, s.Addr())
	locker, pool := openURL(t, s.Via(proxy.Addr()))
	assert.Zero(t, proxy.Conns())

	_, err := locker.TryAcquire(long(t), "name")
	require.ErrorContains(t, err, "Migrate")
	require.NoError(t, pg.Migrate(long(t), pool))
	testlock.Cycle(t, locker, "name")
}

func TestThePoolOfOpenIsIndependentOfItsLocker(t *testing.T) {
	t.Parallel()
	locker, pool := openURL(t, database(t).URL()+"&pool_max_conns=1")
	work := func(ctx context.Context, token fencelock.Token) error {
		return pg.WithFence(ctx, pool, "a", token, func(pgx.Tx) error {
			return testlock.Once(long(t), locker, "b") // while the pool is full
		})
	}
	require.NoError(t, fencelock.WithLock(long(t), locker, "a", work))
	require.NoError(t, locker.Close(long(t)))
	require.NoError(t, pool.Ping(long(t)))
}

func TestThePoolOfOpenKeepsASessionAfterARefusedWrite(t *testing.T) {
	t.Parallel()
	_, pool := openURL(t, database(t).URL())
	err := pgx.BeginTxFunc(long(t), pool, pgx.TxOptions{AccessMode: pgx.ReadOnly}, func(tx pgx.Tx) error {
		require.ErrorContains(t, pgx.BeginFunc(long(t), tx, func(savepoint pgx.Tx) error {
			_, err := savepoint.Exec(long(t), "DELETE FROM fencelock_fences")
			return err
		}), "read-only")
		return nil
	})
	require.NoError(t, err)
}

// TestMain notices if one of these leaves a pool open.
func TestOpenSaysWhatIsWrong(t *testing.T) {
	t.Parallel()
	const url = "postgres://app:hunter2@localhost/shop"
	refusal := func(url string, opts ...fencelock.Option) error {
		locker, pool, err := pg.Open(url, opts...)
		assert.Nil(t, locker)
		assert.Nil(t, pool)
		assert.NotContains(t, fmt.Sprint(err), "hunter2")
		return err
	}
	assert.ErrorContains(t, refusal(url+"?sslmode=requre"), "sslmode is invalid")
	assert.ErrorContains(t, refusal("host=localhost password = hunter2 sslmode=on"), "sslmode is invalid")
	assert.ErrorContains(t, refusal("postgres://localhost/shop?connect_timeout=5s"), "connect_timeout")
	assert.ErrorContains(t, refusal("postgres://app:a@hunter2@localhost/shop"), "write %40")
	assert.ErrorContains(t, refusal(url+"?pool_max_conns=0"), "pool_max_conns too small")
	assert.ErrorContains(t, refusal(url+"?pool_health_check_period=0s"), "HealthCheckPeriod")
	assert.ErrorContains(t, refusal(url, pg.TablePrefix(strings.Repeat("x", 64))), "TablePrefix")
	assert.ErrorContains(t, refusal(url, nil), "option 0 is nil")
	assert.ErrorContains(t, refusal(url, fencelock.TTL(45)), "too short")
}
