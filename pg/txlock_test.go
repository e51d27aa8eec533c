package pg_test

import (
	"crypto/sha256"
	"encoding/binary"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/pg"
)

func locked(t *testing.T, s *testserver.Postgres, n string) {
	t.Helper()
	eventually(t, func() bool {
		return s.Strings("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND NOT granted AND database = (SELECT oid FROM pg_database WHERE datname = current_database())")[0] == n
	}, "one waits")
}

func TestTxLockExcludes(t *testing.T) {
	t.Parallel()
	server := database(t)
	pool := connect(t, server.URL())
	first := begin(t, pool)
	token, err := pg.TxLock(long(t), first, "n")
	require.NoError(t, err)

	other := begin(t, pool)
	_, err = pg.TxLock(long(t), other, "n", fencelock.Wait(0))
	require.ErrorIs(t, err, fencelock.ErrHeld)
	_, err = pg.TxLock(long(t), other, "another name", fencelock.Wait(0))
	require.NoError(t, err, "the transaction is as it was")
	_, err = pg.TxLock(long(t), other, "n", fencelock.Prefix("p/"), fencelock.Wait(0))
	require.NoError(t, err)
	_, err = pg.TxLock(long(t), first, "n")
	require.NoError(t, err, "the same transaction has it")

	next := make(chan pg.TxToken, 1)
	go func() {
		defer close(next)
		_ = pgx.BeginFunc(long(t), pool, func(tx pgx.Tx) error {
			token, err := pg.TxLock(long(t), tx, "n")
			if err == nil {
				next <- token
			}
			return err
		})
	}()
	locked(t, server, "1")
	require.NoError(t, first.Commit(long(t)))
	require.Greater(t, <-next, token)

	// The key is that of the advisory locks: the first 8 bytes of the hash.
	id := sha256.Sum256([]byte("fencelock/n"))
	raw := begin(t, pool)
	_, err = raw.Exec(long(t), "SELECT pg_advisory_xact_lock($1)", int64(binary.BigEndian.Uint64(id[:])))
	require.NoError(t, err)
	_, err = pg.TxLock(long(t), other, "n", fencelock.Wait(0))
	require.ErrorIs(t, err, fencelock.ErrHeld)
}

// What a rollback undoes is no Token; the counter that it shares with locks
// does not go back for them.
func TestRolledBackTxTokenComesAgain(t *testing.T) {
	t.Parallel()
	pool := connect(t, database(t).URL())
	l := open(t, pool)
	last := cycle(t, l, "n")
	for range 3 {
		tx := begin(t, pool)
		token, err := pg.TxLock(long(t), tx, "n")
		require.NoError(t, err)
		require.Greater(t, int64(token), int64(last))
		require.NoError(t, tx.Rollback(long(t)))
		next := cycle(t, l, "n")
		require.Greater(t, next, last)
		last = next
	}
}

// A rollback to a savepoint would give the lock up in the middle.
func TestTxLockIsRefusedBelowASavepoint(t *testing.T) {
	t.Parallel()
	server := database(t)
	pool := connect(t, server.URL())
	tx := begin(t, pool)
	nested, err := tx.Begin(long(t))
	require.NoError(t, err)
	_, err = pg.TxLock(long(t), nested, "n")
	require.ErrorContains(t, err, "outermost")
	require.NoError(t, nested.Rollback(long(t)))
	_, err = pg.TxLock(long(t), begin(t, pool), "n", fencelock.Wait(0))
	require.NoError(t, err, "nothing is left of it")
	tx = begin(t, pool)
	nested, err = tx.Begin(long(t))
	require.NoError(t, err)
	require.NoError(t, nested.Commit(long(t)))
	_, err = pg.TxLock(long(t), tx, "m")
	require.NoError(t, err, "back at the top")
}

// What a holder has committed is seen by the transaction that gets the lock after it, or that one does not get the lock.
func TestTxLockDoesNotHideNewData(t *testing.T) {
	t.Parallel()
	server := database(t)
	pool := connect(t, server.URL())
	_, err := pool.Exec(long(t), "CREATE TABLE stock AS SELECT 1 AS items")
	require.NoError(t, err)
	l := locker(t, "advisory", pool)
	for _, level := range []pgx.TxIsoLevel{pgx.ReadCommitted, pgx.RepeatableRead, pgx.Serializable} {
		server.Exec("UPDATE stock SET items = 1")
		lock := acquire(t, l, "n")
		tx := begin(t, pool, pgx.TxOptions{IsoLevel: level})
		done := make(chan error, 1)
		go func() {
			_, err := pg.TxLock(long(t), tx, "n")
			done <- err
		}()
		locked(t, server, "1")
		server.Exec("UPDATE stock SET items = 0")
		release(t, lock)
		if err := <-done; level != pgx.ReadCommitted {
			require.ErrorContains(t, err, "pgx.ReadCommitted", "%s: the last item could be sold twice", level)
		} else {
			require.NoError(t, err)
			var items int
			require.NoError(t, tx.QueryRow(long(t), "SELECT items FROM stock").Scan(&items))
			require.Zero(t, items)
		}
		require.NoError(t, tx.Rollback(long(t)))
	}
}

func TestTxLockLeavesTheSettingsOfTheTransactionAlone(t *testing.T) {
	t.Parallel()
	tx := begin(t, connect(t, database(t).URL(), param("synchronous_commit", "off")))
	_, err := pg.TxLock(long(t), tx, "n")
	require.NoError(t, err)
	var setting string
	require.NoError(t, tx.QueryRow(long(t), "SHOW synchronous_commit").Scan(&setting))
	require.Equal(t, "off", setting)
}

// In transaction mode, with a pool that prepares statements.
func TestTxLockThroughPgBouncer(t *testing.T) {
	t.Parallel()
	server := database(t)
	pool := connect(t, testserver.PgBouncer(t, server, "default_pool_size=3").URL(), noCancel)
	account, workers := 0, make(chan error)
	for range 8 {
		go func() {
			workers <- func() error {
				for range 10 {
					err := pgx.BeginFunc(long(t), pool, func(tx pgx.Tx) error {
						if _, err := pg.TxLock(long(t), tx, "n"); err != nil {
							return err
						}
						account++
						f, err := pg.NewFence(tx)
						if err != nil {
							return err
						}
						return f.Admit(long(t), "fenced", 1)
					})
					if err != nil {
						return err
					}
				}
				return nil
			}()
		}()
	}
	for range 8 {
		require.NoError(t, <-workers)
	}
	require.Equal(t, 80, account)
	require.Empty(t, server.Strings("SELECT pid FROM pg_locks WHERE locktype = 'advisory' AND database = (SELECT oid FROM pg_database WHERE datname = current_database())"))
}

func TestTxLockRefusesWhatItCannotDo(t *testing.T) {
	t.Parallel()
	_, err := pg.TxLock(long(t), nil, "n")
	require.ErrorContains(t, err, "nil")
	tx := begin(t, connect(t, database(t).URL()))
	for _, o := range []fencelock.Option{fencelock.TTL(time.Second), fencelock.Wait(time.Second), fencelock.Passes(1), fencelock.MinToken(1), fencelock.Holder("x")} {
		_, err := pg.TxLock(long(t), tx, "n", o)
		require.Error(t, err)
	}
	_, err = pg.TxLock(long(t), tx, "")
	require.Error(t, err)
	_, err = pg.TxLock(long(t), tx, "n")
	require.NoError(t, err, "nothing was sent")
}

// Under the stricter levels, the snapshot is older than the lock. A transaction that could miss the
// work of another TxLock fails, so that its caller runs it again.
func TestTxLockUnderStrictIsolation(t *testing.T) {
	t.Parallel()
	server := database(t)
	pool := connect(t, server.URL())
	for _, level := range []pgx.TxIsoLevel{pgx.RepeatableRead, pgx.Serializable} {
		name, strict := string(level), pgx.TxOptions{IsoLevel: level}
		for range 2 { // a new name, and a known one
			first, waited, late := begin(t, pool, strict), begin(t, pool, strict), begin(t, pool, strict)
			_, err := late.Exec(long(t), "SELECT 1") // takes its snapshot
			require.NoError(t, err)
			token, err := pg.TxLock(long(t), first, name)
			require.NoError(t, err)
			require.Positive(t, token)
			done := make(chan error, 1)
			go func() {
				_, failure := pg.TxLock(long(t), waited, name)
				done <- failure
			}()
			locked(t, server, "1")
			require.NoError(t, first.Commit(long(t)))
			require.True(t, isSerializationFailure(<-done))
			require.NoError(t, waited.Rollback(long(t)))
			_, err = pg.TxLock(long(t), late, name, fencelock.Wait(0))
			require.True(t, isSerializationFailure(err), err)
			require.NoError(t, late.Rollback(long(t)))
		}
		cycle(t, locker(t, "advisory", pool), name)
		tx := begin(t, pool, strict)
		_, err := pg.TxLock(long(t), tx, name)
		require.ErrorContains(t, err, "READ COMMITTED", "a session lock has used the name, even though TxLock did not wait")
		require.NoError(t, tx.Rollback(long(t)))
	}
}

// Unlike in MySQL, DDL is part of the transaction.
func TestTxLockSurvivesDDL(t *testing.T) {
	t.Parallel()
	pool := connect(t, database(t).URL())
	tx := begin(t, pool)
	_, err := pg.TxLock(long(t), tx, "n")
	require.NoError(t, err)
	_, err = tx.Exec(long(t), "CREATE TABLE data (i int); TRUNCATE data")
	require.NoError(t, err)
	_, err = pg.TxLock(long(t), begin(t, pool), "n", fencelock.Wait(0))
	require.ErrorIs(t, err, fencelock.ErrHeld)
}
