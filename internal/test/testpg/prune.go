package testpg

import (
	"crypto/rand"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/internal/test/testsql"
)

// newRole returns a role that may log in, and has no privilege on a table.
func newRole(t *testing.T, db *testserver.Postgres) string {
	role := "app_" + strings.ToLower(rand.Text())
	db.Exec("CREATE ROLE " + role + " LOGIN; GRANT USAGE ON SCHEMA public TO " + role)
	t.Cleanup(func() { db.Exec("DROP OWNED BY " + role + "; DROP ROLE " + role) })
	return role
}

// The tables are empty, so Prune has nothing to delete.
func (x txLocks) pruneNamesItsGrant(t *testing.T) {
	t.Parallel()
	ctx, db := testlock.Long(t), newDatabase(t)
	role := newRole(t, db)
	db.Exec("GRANT SELECT, INSERT, UPDATE, DELETE ON " + ourTables + " TO " + role)
	pool := x.Open(t, urlOfRole(t, db, role), 1)
	for _, lacking := range []struct{ privileges, tables string }{
		{"DELETE", "public.fencelock_fences"},
		{"ALL", "public.fencelock_fences"},
		{"DELETE", "public.fencelock_queues"},
		{"DELETE", "public.fencelock_locks, public.fencelock_fences, public.fencelock_rows"},
	} {
		db.Exec("REVOKE " + lacking.privileges + " ON " + lacking.tables + " FROM " + role)
		grant := "GRANT SELECT, UPDATE, DELETE ON " + lacking.tables + " TO " + role + ";"
		_, err := pool.Prune(ctx)
		require.ErrorContains(t, err, grant)
		db.Exec(grant)
		_, err = pool.Prune(ctx)
		require.NoError(t, err)
	}

	db.Exec("REVOKE ALL ON pg_locks FROM PUBLIC")
	_, err := pool.Prune(ctx)
	require.ErrorContains(t, err, "permission denied for view pg_locks")
	require.NotContains(t, err.Error(), "GRANT", "no grant on our tables would help")
}

func (x txLocks) pruneSkipsAnAdmission(t *testing.T) {
	t.Parallel()
	ctx, db, nothing := testlock.Long(t), newDatabase(t), expect(t, "true")
	pool := x.Open(t, db.URL(), 2)
	require.NoError(t, pool.WithTxLock(ctx, "x", nothing))
	db.Exec("UPDATE fencelock_locks SET token = 1")
	require.NoError(t, pool.WithFence(ctx, "x", 5, func(testsql.ClientTx) error {
		pruned, err := pool.Prune(ctx)
		require.Zero(t, pruned, "the counter of a skipped record stays")
		return err
	}))
	require.ErrorIs(t, pool.WithFence(ctx, "x", 4, nothing), fencelock.ErrStale)
	pruned, err := pool.Prune(ctx)
	require.NoError(t, err)
	require.EqualValues(t, 1, pruned, "a record that has admitted a token needs no counter")
	require.ErrorIs(t, pool.WithFence(ctx, "x", 4, nothing), fencelock.ErrStale)
}

func (x txLocks) laterPruneFindsASkippedRecord(t *testing.T) {
	t.Parallel()
	ctx, db, nothing := testlock.Long(t), newDatabase(t), expect(t, "true")
	pool := x.Open(t, db.URL(), 2)
	require.NoError(t, pool.WithTxLock(ctx, "locked", nothing))
	require.NoError(t, pool.WithTxLock(ctx, "free", nothing))
	db.Exec("UPDATE fencelock_locks SET token = 1")
	reader, err := pgx.Connect(ctx, db.URL())
	require.NoError(t, err)
	defer func() { _ = reader.Close(ctx) }()
	const lock = "BEGIN; SELECT FROM fencelock_fences WHERE name = 'fencelock/locked' FOR SHARE"
	_, err = reader.Exec(ctx, lock)
	require.NoError(t, err)

	const names = "SELECT name FROM fencelock_fences UNION SELECT name FROM fencelock_locks"
	_, err = pool.Prune(ctx)
	require.NoError(t, err)
	require.Equal(t, []string{"fencelock/locked"}, db.Strings(names))
	_, err = reader.Exec(ctx, "COMMIT")
	require.NoError(t, err)
	_, err = pool.Prune(ctx)
	require.NoError(t, err)
	require.Empty(t, db.Strings(names))
}
