package pgsql_test

import (
	"context"
	"database/sql"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/testlock"
	"github.com/fencelock/fencelock/internal/testserver"
	"github.com/fencelock/fencelock/internal/testsql"
	"github.com/fencelock/fencelock/pg/pgsql"
)

func TestOneHolderFansOut(t *testing.T) {
	t.Parallel()
	pool, err := sql.Open("pgx", testserver.EmptyPostgres(t).URL())
	require.NoError(t, err)
	t.Cleanup(func() { _ = pool.Close() })
	pool.SetMaxOpenConns(testsql.FanOutPool)
	pool.SetMaxIdleConns(testsql.FanOutPool)
	l, err := pgsql.NewLease(pool)
	testsql.RunFanOut(t, testsql.FanOut{
		Locker: testlock.Open(t, l, err),
		WithFence: func(ctx context.Context, name string, token fencelock.Token, fn func() error, opts ...fencelock.Option) error {
			return pgsql.WithFence(ctx, pool, name, token, func(*sql.Tx) error { return fn() }, opts...)
		},
		Migrate:      func(ctx context.Context, opts ...fencelock.Option) error { return pgsql.Migrate(ctx, pool, opts...) },
		IdleTimeout:  pgsql.IdleTimeout,
		TableOptions: []func(string) fencelock.Option{pgsql.TablePrefix},
	})
}
