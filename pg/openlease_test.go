package pg_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testpg"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/internal/test/testsql"
	"github.com/fencelock/fencelock/locktest"
	"github.com/fencelock/fencelock/pg"
)

func TestOpenLease(t *testing.T) {
	t.Parallel()
	s := database(t)
	testsql.RunOpenLease(t, s.Addr(), func(addr string, opts ...fencelock.Option) (testsql.Locker, error) {
		config, err := pgxpool.ParseConfig(s.Via(addr) + "&pool_max_conns=20&pool_min_conns=2")
		if err != nil {
			return nil, err
		}
		config.ConnConfig.ConnectTimeout = hang
		return pg.OpenLease(config, opts...)
	})
}

func TestOpenLeaseKeepsItsLocksUnderLoad(t *testing.T) {
	s := database(t)
	testsql.RunLoad(t, s.Addr(), func(addr string, opts ...fencelock.Option) (testsql.Locker, error) {
		config, err := pgxpool.ParseConfig(s.Via(addr))
		require.NoError(t, err)
		return pg.OpenLease(config, opts...)
	})
}

// With PrepareConn, callers share no statements, so they need the larger pool.
func TestOpenLeaseWithPoolSizeKeepsItsLocksUnderLoad(t *testing.T) {
	s := database(t)
	testsql.RunLoad(t, s.Addr(), func(addr string, opts ...fencelock.Option) (testsql.Locker, error) {
		config, err := pgxpool.ParseConfig(s.Via(addr))
		require.NoError(t, err)
		config.PrepareConn = func(context.Context, *pgx.Conn) (bool, error) { return true, nil }
		return pg.OpenLease(config, append(opts, pg.PoolSize(16))...)
	})
}

func TestOpenLeaseWithAUserThatLosesRights(t *testing.T) {
	t.Parallel()
	testpg.RunUsers(t, pg.PoolSize, func(url func() string, opts ...fencelock.Option) (testsql.Locker, error) {
		config, err := pgxpool.ParseConfig(url())
		require.NoError(t, err)
		config.BeforeConnect = func(_ context.Context, c *pgx.ConnConfig) error {
			login, failure := pgx.ParseConfig(url())
			if failure == nil {
				c.User, c.Password = login.User, login.Password
			}
			return failure
		}
		return pg.OpenLease(config, opts...)
	})
}

func TestOpenLeaseConformance(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	server := testserver.StartPostgres(t, "max_connections=400").KeepConnection(t)
	migrate(t, server)
	var commands atomic.Int64
	open := func(t testing.TB, url string, opts []fencelock.Option) locktest.Locker {
		config, err := pgxpool.ParseConfig(url)
		require.NoError(t, err)
		traced(&commands)(config)
		l, err := pg.OpenLease(config, opts...)
		require.NoError(t, err)
		return l
	}
	b := suite(server, "lease", server.Addr(), server.URL())
	b.Commands = func(testing.TB) int { return int(commands.Load()) }
	b.New = func(t testing.TB, opts ...fencelock.Option) locktest.Locker {
		return open(t, server.URL(), opts)
	}
	b.Via = func(t testing.TB, opts ...fencelock.Option) (locktest.Locker, locktest.Link) {
		p := testserver.NewProxy(t, server.Addr())
		return open(t, server.Via(p.Addr()), opts), testserver.Link{Proxy: p}
	}
	b.Refused = func(t testing.TB, opts ...fencelock.Option) locktest.Locker {
		p := testserver.NewProxy(t, server.Addr())
		p.Cut()
		return open(t, server.Via(p.Addr()), opts)
	}
	b.Broken = func(t testing.TB, opts ...fencelock.Option) locktest.Locker {
		return open(t, server.URL(), append(opts, pg.TablePrefix("missing_")))
	}
	locktest.Run(t, b)
}

func TestOpenLeaseAdjustsACopyOfTheConfig(t *testing.T) {
	t.Parallel()
	url := database(t).URL()
	for given, want := range map[time.Duration]time.Duration{
		-1: 5 * time.Second, 0: 5 * time.Second, time.Minute: time.Minute,
	} {
		config, err := pgxpool.ParseConfig(url + "&pool_max_conns=20&pool_min_idle_conns=2")
		require.NoError(t, err)
		config.ConnConfig.ConnectTimeout = given
		var hooked atomic.Bool
		limited := func(ctx context.Context) error {
			_, hasDeadline := ctx.Deadline()
			assert.True(t, hasDeadline, "a hook that gets no answer would block the pool")
			return nil
		}
		config.BeforeConnect = func(ctx context.Context, c *pgx.ConnConfig) error {
			hooked.Store(true)
			c.ConnectTimeout = hang
			return limited(ctx)
		}
		config.ConnConfig.AfterConnect = func(ctx context.Context, _ *pgconn.PgConn) error { return limited(ctx) }
		config.AfterConnect = func(ctx context.Context, _ *pgx.Conn) error { return limited(ctx) }
		l, err := pg.OpenLease(config)
		testlock.Cycle(t, testlock.Open(t, l, err), "n")
		require.True(t, hooked.Load())
		require.Equal(t, want, pg.OwnPool(l).Config().ConnConfig.ConnectTimeout)
		require.Zero(t, pg.OwnPool(l).Config().MinIdleConns)
		require.Equal(t, given, config.ConnConfig.ConnectTimeout)
		require.EqualValues(t, 20, config.MaxConns)
	}
}

func TestOpenLeaseRefusesWrongArguments(t *testing.T) {
	t.Parallel()
	url := database(t).URL()
	config, err := pgxpool.ParseConfig(url)
	require.NoError(t, err)
	ofNew2, err := pgxpool.New2(t.Context(), url, pgxpool.Options{})
	require.NoError(t, err)
	defer ofNew2.Close()
	fromEnvironment, err := pgx.ParseConfig("")
	require.NoError(t, err)
	around := func(literal pgx.ConnConfig) *pgxpool.Config {
		c := config.Copy()
		c.ConnConfig = &literal
		return c
	}
	for _, wrong := range []*pgxpool.Config{
		nil, {}, {ConnConfig: &pgx.ConnConfig{}}, {ConnConfig: config.ConnConfig}, ofNew2.Config(),
		{ConnConfig: fromEnvironment},
		around(pgx.ConnConfig{Config: config.ConnConfig.Config}),
		around(pgx.ConnConfig{DefaultQueryExecMode: pgx.QueryExecModeExec}),
	} {
		_, err = pg.OpenLease(wrong)
		require.ErrorContains(t, err, "pg.OpenLease: the config must come from pgxpool.ParseConfig")
	}
	_, err = pg.OpenLease(config, pg.Schema("")) // TestMain notices if this leaves a pool open
	require.ErrorContains(t, err, "pg.OpenLease: option Schema")
}

func TestOnlyOpenLeaseTakesPoolSize(t *testing.T) {
	pool, err := pgxpool.New(t.Context(), "postgres://127.0.0.1:1/unused")
	require.NoError(t, err)
	defer pool.Close()
	_, err = pg.OpenLease(pool.Config(), pg.PoolSize(3))
	require.ErrorContains(t, err, "pg.OpenLease: option PoolSize(3) must be from 4 to")

	const refusal = "option pg.PoolSize is not allowed here: it is for pg.OpenLease"
	size := pg.PoolSize(8)
	_, err = pg.NewLease(pool, size)
	require.ErrorContains(t, err, refusal)
	require.ErrorContains(t, pg.Migrate(t.Context(), pool, size), refusal)
	require.ErrorContains(t, pg.WithFence(t.Context(), pool, "n", 1, func(pgx.Tx) error { return nil }, size), refusal)
}
