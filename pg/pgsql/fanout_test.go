package pgsql_test

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/internal/test/testsql"
	"github.com/fencelock/fencelock/pg/pgsql"
)

func TestOneHolderFansOut(t *testing.T) {
	t.Parallel()
	pool, err := sql.Open("pgx", testserver.EmptyPostgres(t).URL())
	require.NoError(t, err)
	t.Cleanup(func() { _ = pool.Close() })
	pool.SetMaxOpenConns(testsql.FanOutPool)
	pool.SetMaxIdleConns(testsql.FanOutPool)
	_, err = pool.ExecContext(t.Context(), "CREATE SCHEMA a; CREATE SCHEMA b; CREATE SCHEMA c")
	require.NoError(t, err)
	l, err := pgsql.NewLease(pool)
	testsql.RunFanOut(t, testsql.FanOut{
		Locker: testlock.Open(t, l, err),
		WithFence: func(ctx context.Context, name string, token fencelock.Token, fn func() error, opts ...fencelock.Option) error {
			return pgsql.WithFence(ctx, pool, name, token, func(*sql.Tx) error { return fn() }, opts...)
		},
		Migrate:      func(ctx context.Context, opts ...fencelock.Option) error { return pgsql.Migrate(ctx, pool, opts...) },
		IdleTimeout:  pgsql.IdleTimeout,
		TableOptions: []func(string) fencelock.Option{pgsql.Schema, pgsql.TablePrefix},
	})
}

// If the innermost call had to wait for the others, the server would end them for being idle.
func TestFencesOfTenantsDoNotWaitForEachOther(t *testing.T) {
	t.Parallel()
	type tenantKey struct{}
	choose := func(ctx context.Context, c *pgx.Conn) error {
		_, err := c.Exec(ctx, "SET search_path = "+ctx.Value(tenantKey{}).(string))
		return err
	}
	config, err := pgx.ParseConfig(testserver.EmptyPostgres(t).URL())
	require.NoError(t, err)
	pool := stdlib.OpenDB(*config, stdlib.OptionAfterConnect(choose), stdlib.OptionResetSession(choose))
	t.Cleanup(func() { _ = pool.Close() })
	fn := func(*sql.Tx) error { return nil }
	for _, tenant := range []string{"a", "b", "c"} {
		ctx, inner := context.WithValue(testlock.Long(t), tenantKey{}, tenant), fn
		_, err = pool.ExecContext(ctx, "CREATE SCHEMA "+tenant)
		require.NoError(t, err)
		require.NoError(t, pgsql.Migrate(ctx, pool))
		fn = func(*sql.Tx) error {
			return pgsql.WithFence(ctx, pool, "x", 1, inner, pgsql.IdleTimeout(8*time.Second))
		}
	}
	require.NoError(t, fn(nil))
}
