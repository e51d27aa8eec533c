package pg_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/testlock"
	"github.com/fencelock/fencelock/internal/testsql"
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

func TestOpenLeaseAdjustsACopyOfTheConfig(t *testing.T) {
	t.Parallel()
	url := database(t).URL()
	for given, want := range map[time.Duration]time.Duration{0: 5 * time.Second, time.Minute: time.Minute} {
		config, err := pgxpool.ParseConfig(url + "&pool_max_conns=20&pool_min_idle_conns=2")
		require.NoError(t, err)
		config.ConnConfig.ConnectTimeout = given
		var hooked atomic.Bool
		config.BeforeConnect = func(_ context.Context, c *pgx.ConnConfig) error {
			hooked.Store(true)
			c.ConnectTimeout = hang
			return nil
		}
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
	for _, wrong := range []*pgxpool.Config{
		nil, {}, {ConnConfig: &pgx.ConnConfig{}}, {ConnConfig: config.ConnConfig}, ofNew2.Config(),
	} {
		_, err = pg.OpenLease(wrong)
		require.ErrorContains(t, err, "pg.OpenLease: the config must come from pgxpool.ParseConfig")
	}
	_, err = pg.OpenLease(config, pg.Schema("")) // TestMain notices if this leaves a pool open
	require.ErrorContains(t, err, "pg.OpenLease: option Schema")
}
