package testpg

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/sqlkit"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/internal/test/testsql"
	"github.com/fencelock/fencelock/pg"
)

// The pooler forgets a parsed statement at the end of each transaction, as a busy one does.
func (d Driver) migratesBehindPgBouncer(t *testing.T) {
	pooler := testserver.PgBouncer(t, testserver.EmptyPostgres(t), "server_reset_query_always = 1")
	for _, tables := range []string{"missing", "up to date"} {
		require.NoError(t, d.client().Migrate(testlock.Long(t), pooler.URL()), "the tables are "+tables)
	}
}

// With a cached plan, the server has no reason to refresh its view of the catalog.
func (d Driver) migrateSeesNewTables(t *testing.T) {
	ctx, db, result := testlock.Long(t), testserver.EmptyPostgres(t), make(chan error, 1)
	ddl, err := pg.DDL()
	require.NoError(t, err)
	other, err := d.open(t, db.URL()).BeginTx(ctx, nil)
	require.NoError(t, err)
	lock := sqlkit.KeyOf("fencelock: migrate").Int64()
	_, err = other.ExecContext(ctx, "SELECT pg_advisory_xact_lock($1)", lock)
	require.NoError(t, err)
	_, err = other.ExecContext(ctx, ddl)
	require.NoError(t, err)

	readOnly := db.URL() + "&default_transaction_read_only=on&plan_cache_mode=force_generic_plan"
	go func() { result <- d.client().Migrate(ctx, readOnly) }()
	waits := func() bool { return len(db.Strings(testsql.Postgres.Waiters)) > 0 }
	testlock.Eventually(t, waits, "Migrate waits")
	require.NoError(t, other.Commit())
	require.NoError(t, <-result, "a step would fail, because the session is read-only")
}
