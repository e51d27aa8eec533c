package pg_test

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/internal/test/testsql"
	"github.com/fencelock/fencelock/pg"
)

func TestOneHolderFansOut(t *testing.T) {
	t.Parallel()
	fanOut(t, func(*pgxpool.Config) {})
}

func TestOneHolderFansOutOnAPoolWithAHook(t *testing.T) {
	t.Parallel()
	fanOut(t, perTenant)
}

func fanOut(t *testing.T, hook func(*pgxpool.Config)) {
	pool := connect(t, testserver.EmptyPostgres(t).URL(), hook, func(c *pgxpool.Config) { c.MaxConns = testsql.FanOutPool })
	_, err := pool.Exec(long(t), "CREATE SCHEMA a; CREATE SCHEMA b; CREATE SCHEMA c")
	require.NoError(t, err)
	l, err := pg.NewLease(pool)
	testsql.RunFanOut(t, testsql.FanOut{
		Locker: testlock.Open(t, l, err),
		WithFence: func(ctx context.Context, name string, token fencelock.Token, fn func() error, opts ...fencelock.Option) error {
			return pg.WithFence(ctx, pool, name, token, func(pgx.Tx) error { return fn() }, opts...)
		},
		Migrate:      func(ctx context.Context, opts ...fencelock.Option) error { return pg.Migrate(ctx, pool, opts...) },
		IdleTimeout:  pg.IdleTimeout,
		TableOptions: []func(string) fencelock.Option{pg.Schema, pg.TablePrefix},
	})
}
