package testpg

import (
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/internal/test/testsql"
	"github.com/fencelock/fencelock/pg"
)

// This file tests the write of WithTxLock and TxLock to the fence, as far as MySQL differs.

// eachTxLock returns the calls that run fn under the transaction lock on name.
func eachTxLock(t *testing.T, pool testsql.TxPool, name string, fn func(testsql.ClientTx) error) map[string]func() error {
	ctx := testlock.Long(t)
	return map[string]func() error{
		"WithTxLock":  func() error { return pool.WithTxLock(ctx, name, fn) },
		"WithTxLocks": func() error { return pool.WithTxLocks(ctx, []string{"!", name}, fn) },
		"TxLock": func() error {
			return pool.Transact(ctx, func(tx testsql.ClientTx) error {
				if err := tx.TxLock(name); err != nil {
					return err
				}
				return fn(tx)
			})
		},
	}
}

// outdates is a part of [txLocks.excludes]. Pgpool-II must take our SELECT for a write.
func outdates(t *testing.T, pool, other testsql.TxPool) {
	ctx, onPrimary := testlock.Long(t), expect(t, "NOT current_setting('in_hot_standby')::boolean")
	token := fencelock.Token(0)
	for what, call := range eachTxLock(t, pool, "foreign", onPrimary) {
		token++
		require.NoError(t, other.WithFence(ctx, "foreign", token, onPrimary), what)
		require.NoError(t, call(), what)
		require.ErrorIs(t, other.WithFence(ctx, "foreign", token, onPrimary), fencelock.ErrStale, what)
	}
}

func (x txLocks) refusesASuppressedRow(t *testing.T) {
	t.Parallel()
	db := newDatabase(t)
	db.Exec("CREATE FUNCTION skip() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'")
	db.Exec("CREATE TRIGGER skip BEFORE INSERT ON fencelock_fences FOR EACH ROW EXECUTE FUNCTION skip()")
	for what, call := range eachTxLock(t, x.Open(t, db.URL(), 2), "x", expect(t, "true")) {
		require.ErrorContains(t, call(), "trigger", what)
	}
}

// The role has all that these calls needed before they wrote to the fence.
func (x txLocks) needsTheGrantOnTheFences(t *testing.T) {
	t.Parallel()
	db := newDatabase(t)
	role := newRole(t, db)
	db.Exec("GRANT SELECT, INSERT, UPDATE ON " + ourTables + " TO " + role)
	db.Exec("REVOKE ALL ON fencelock_fences FROM " + role)
	calls := eachTxLock(t, x.Open(t, urlOfRole(t, db, role), 2), "x", expect(t, "true"))
	for what, call := range calls {
		require.ErrorContains(t, call(), "permission denied for table fencelock_fences", what)
	}
	db.Exec("GRANT SELECT, INSERT, UPDATE ON fencelock_fences TO " + role)
	for what, call := range calls {
		require.NoError(t, call(), what)
	}
}

// A holder finds no row, and WithTxLock creates it right after that holder's rollback.
func (c Client) aTxLockCommitsAfterTheRollback(t *testing.T, db *testserver.Postgres) {
	pool, err := pgxpool.New(t.Context(), db.URL())
	require.NoError(t, err)
	defer pool.Close()
	c.eachRoute(t, db, func(t *testing.T, r *relay, url string) {
		with := c.open(t, url)
		commit := func(name string) {
			assert.NoError(t, pg.WithTxLock(t.Context(), pool, name, func(pgx.Tx) error { return nil }))
		}
		missing, unused, lower := t.Name()+"missing", t.Name()+"unused", t.Name()+"lower"
		commit(unused)
		require.NoError(t, with(t.Context(), lower, 5, statements())) // the commit raises it to our token
		for _, name := range []string{missing, unused, lower} {
			r.reset(afterRollback(func() { commit(name) }))
			requireOutdated(t, with(t.Context(), name, 6, absent), name)
			r.reset(nil)
			require.Same(t, errAbsent, with(t.Context(), name, 6, absent), name)
		}
	})
}
