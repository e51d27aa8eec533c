package pgsql_test

import (
	"context"
	"database/sql"
	"testing"

	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/testpg"
	"github.com/fencelock/fencelock/internal/testserver"
	"github.com/fencelock/fencelock/locktest"
	"github.com/fencelock/fencelock/pg/pgsql"
)

// The module internal/testpg/libpq runs the same tests with lib/pq.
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
