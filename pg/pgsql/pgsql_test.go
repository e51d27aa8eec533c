package pgsql_test

import (
	"context"
	"database/sql"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testpg"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/locktest"
	"github.com/fencelock/fencelock/pg/pgsql"
)

// examples/internal/libpq runs the same tests with lib/pq.
var driver = testpg.Driver{Name: "pgx", Pooler: "&default_query_exec_mode=exec", ShortScope: locktest.ScopeCore}

func TestMain(m *testing.M) { driver.Main(m) }

func TestPgx(t *testing.T) { driver.Run(t) }

func TestWrongArgumentsAreRefused(t *testing.T) {
	ctx := context.Background()
	db, err := sql.Open("pgx", testserver.SharedPostgres(t).URL())
	require.NoError(t, err)
	defer db.Close()
	errorOf := func(_ any, err error) error { return err }
	nothing := func(*sql.Tx) error { return nil }

	require.ErrorContains(t, errorOf(pgsql.NewLease(nil)), "pgsql.NewLease: the *sql.DB is nil")
	require.ErrorContains(t, errorOf(pgsql.NewLease(db, pgsql.Strict())), "Strict")
	require.ErrorContains(t, errorOf(pgsql.NewLease(db, pgsql.Schema(""))), "Schema")
	require.ErrorContains(t, pgsql.Migrate(ctx, db, fencelock.Prefix("x")), "Prefix")
	require.ErrorContains(t, errorOf(pgsql.Prune(ctx, nil)), "nil")
	require.ErrorContains(t, errorOf(pgsql.NewFence(nil)), "nil")
	require.ErrorContains(t, errorOf(pgsql.TxLock(ctx, nil, "x")), "nil")
	require.ErrorContains(t, pgsql.StaleOrMissing(ctx, nil, "x", 1, "SELECT 1"), "nil")
	require.ErrorContains(t, pgsql.WithFence(ctx, nil, "x", 1, nothing), "nil")
	require.ErrorContains(t, pgsql.WithFence(ctx, db, "x", 1, nil), "nil")
	require.Zero(t, db.Stats().OpenConnections, "nothing was sent")

	require.ErrorContains(t, pgsql.WithFence(ctx, db, "x", 1, nothing, pgsql.Isolation(sql.LevelLinearizable)), "isolation")
	db.SetMaxOpenConns(1)
	require.ErrorContains(t, errorOf(pgsql.NewLease(db)), "SetMaxOpenConns")
}

type tenantKey struct{}

func TestEachTenantHasItsOwnLocksWhicheverALockerSawFirst(t *testing.T) {
	t.Parallel()
	config, err := pgx.ParseConfig(testserver.SharedPostgres(t).NewDatabase(t).URL())
	require.NoError(t, err)
	setTenant := func(ctx context.Context, c *pgx.Conn) error {
		tenant, _ := ctx.Value(tenantKey{}).(string)
		_, failure := c.Exec(ctx, "SELECT set_config('search_path', $1, false)", tenant)
		return failure
	}
	db := stdlib.OpenDB(*config, stdlib.OptionAfterConnect(setTenant), stdlib.OptionResetSession(setTenant))
	t.Cleanup(func() { _ = db.Close() })
	as := func(tenant string) context.Context { return context.WithValue(t.Context(), tenantKey{}, tenant) }
	var lockers []*pgsql.Locker
	for _, tenant := range []string{"a", "b"} {
		_, err = db.ExecContext(t.Context(), "CREATE SCHEMA "+tenant)
		require.NoError(t, err)
		require.NoError(t, pgsql.Migrate(as(tenant), db))
		l, failure := pgsql.NewLease(db)
		lockers = append(lockers, testlock.Open(t, l, failure))
		_, err = l.TryAcquire(as(tenant), "x")
		require.NoError(t, err)
	}
	_, err = lockers[1].TryAcquire(as("a"), "x")
	require.ErrorIs(t, err, fencelock.ErrHeld)

	require.ErrorContains(t, pgsql.WithFence(as("a"), db, "x", 1, (*sql.Tx).Commit), "may have committed")
}
