package mysql_test

import (
	"database/sql"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/sqlkit"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/mysql"
)

// onEachKindOfCheck runs test on the server as it is. On MariaDB, it also does so with
// innodb_snapshot_isolation on.
func onEachKindOfCheck(t *testing.T, test func(t *testing.T, s *testserver.MySQL, db *sql.DB)) {
	t.Parallel()
	s, _ := notes(t)
	t.Run("default", func(t *testing.T) { test(t, s, dial(t, s.DSN())) })
	if !hasSnapshotIsolation(s) {
		return
	}
	t.Run("setting on", func(t *testing.T) { test(t, s, dial(t, s.DSN(), params("innodb_snapshot_isolation=ON"))) })
}

func hasSnapshotIsolation(s *testserver.MySQL) bool {
	return len(s.Strings("SHOW VARIABLES LIKE 'innodb_snapshot_isolation'")) > 0
}

// afterARead returns tx once it has read.
func afterARead(t *testing.T, tx *sql.Tx) *sql.Tx {
	t.Helper()
	countNotes(t, tx)
	return tx
}

func countNotes(t *testing.T, tx *sql.Tx) (n int) {
	t.Helper()
	require.NoError(t, tx.QueryRow("SELECT COUNT(*) FROM notes").Scan(&n))
	return n
}

func TestTxLockRefusesALiveLease(t *testing.T) {
	onEachKindOfCheck(t, func(t *testing.T, _ *testserver.MySQL, db *sql.DB) {
		lock := acquire(t, open(t, mysql.NewLease, db, fencelock.TTL(time.Hour)), t.Name())
		err := guardByTxLock(long(t), db, t.Name(), 0, nothing)
		require.ErrorIs(t, err, sqlkit.ErrLeased)
		require.NotErrorIs(t, err, fencelock.ErrHeld)
		require.NoError(t, mysql.WithFence(long(t), db, t.Name(), lock.Token(), nothing))
		release(t, lock)
	})
}

func TestTxLockFencesAFormerHolderOut(t *testing.T) {
	onEachKindOfCheck(t, func(t *testing.T, s *testserver.MySQL, db *sql.DB) {
		for style, create := range styles {
			name := t.Name() + style
			l := open(t, create, db, fencelock.TTL(time.Hour))
			cycle(t, l, name)
			s.Exec("UPDATE fencelock_locks SET token = token + 1e9 WHERE lock_key = " + keyOf(name))
			former := cycle(t, l, name)

			tx := beginToLock(t, db)
			token := fencelock.Token(txLock(t, tx, name))
			require.Greater(t, token, former)
			fence, err := mysql.NewFence(tx, readCommitted)
			require.NoError(t, err)
			require.NoError(t, fence.Strict().Admit(long(t), name, token), "its token may still write")
			require.NoError(t, tx.Rollback())

			require.NoError(t, guardByTxLock(long(t), db, name, 0, nothing))
			require.ErrorIs(t, mysql.WithFence(long(t), db, name, former, nothing), fencelock.ErrStale, style)
			require.NoError(t, mysql.WithFence(long(t), db, name, cycle(t, l, name), nothing), style)
		}
	})
}

// A transaction sees its own writes. So once TxLock has written the fence's row, Admit can no longer
// notice that the snapshot lacks the last admission.
func TestTxLockDoesNotHideAnOldSnapshotFromAdmit(t *testing.T) {
	onEachKindOfCheck(t, func(t *testing.T, _ *testserver.MySQL, db *sql.DB) {
		former := cycle(t, open(t, mysql.NewLease, db), t.Name())
		for range 2 { // the first write creates the fence's row
			tx := afterARead(t, beginMisdeclared(t, db))
			require.NoError(t, mysql.WithFence(long(t), db, t.Name(), former, note("late")))
			token, err := mysql.TxLock(long(t), tx, t.Name(), readCommitted)
			if err == nil {
				err = admitIn(long(t), tx, t.Name(), fencelock.Token(token))
			}
			require.ErrorIs(t, err, mysql.ErrReadBefore)
			require.NoError(t, tx.Rollback())
		}
	})
}

func TestTxLockRefusesASnapshotFromBeforeTheLastHolder(t *testing.T) {
	onEachKindOfCheck(t, func(t *testing.T, _ *testserver.MySQL, db *sql.DB) {
		for holder, run := range map[string]groupGuard{"TxLock": guardByTxLock, "WithTxLock": guardByTxLocks(nil)} {
			name := t.Name() + holder
			for _, history := range []string{"new", "known", "leased since", "leased before"} {
				tx := afterARead(t, beginMisdeclared(t, db))
				require.NoError(t, run(long(t), db, name, 0, note("missed")))
				if history == "leased since" {
					cycle(t, open(t, mysql.NewLease, db), name)
				}
				_, err := mysql.TxLock(long(t), tx, name, readCommitted)
				require.ErrorIs(t, err, mysql.ErrReadBefore, "%s, %s", holder, history)
				require.ErrorContains(t, err, beginEdit)
				require.NoError(t, tx.Rollback())
			}
		}
	})
}

func TestTxLockAllowsAnEarlyReadThatHidesNoHolder(t *testing.T) {
	onEachKindOfCheck(t, func(t *testing.T, _ *testserver.MySQL, db *sql.DB) {
		for range 2 {
			tx := afterARead(t, beginMisdeclared(t, db))
			require.NoError(t, guardByTxLock(long(t), db, "another name", 0, nothing))
			first := txLock(t, tx, t.Name())
			require.Greater(t, txLock(t, tx, t.Name()), first)
			require.NoError(t, tx.Commit())
		}
		tx := afterARead(t, beginToLock(t, db))
		before := countNotes(t, tx)
		require.NoError(t, guardByTxLock(long(t), db, t.Name(), 0, note("seen")))
		txLock(t, tx, t.Name())
		require.Equal(t, before+1, countNotes(t, tx))
	})
}

// At REPEATABLE READ, the first TxLock takes the snapshot, so the second one must notice that.
func TestASecondTxLockDoesNotMissItsLastHolder(t *testing.T) {
	onEachKindOfCheck(t, func(t *testing.T, s *testserver.MySQL, db *sql.DB) {
		a, b := t.Name()+"a", t.Name()+"b"
		require.NoError(t, mysql.WithTxLocks(long(t), db, []string{a, b}, nothing))
		s.Exec("DELETE FROM notes")
		tx := beginMisdeclared(t, db)
		txLock(t, tx, a)
		require.NoError(t, guardByTxLock(long(t), db, b, 0, note("seen")))
		_, err := mysql.TxLock(long(t), tx, b, readCommitted)
		require.ErrorIs(t, err, mysql.ErrReadBefore)
	})
}

// Half of the workers declare their level falsely.
func TestContendedTxLocksLoseNoUpdate(t *testing.T) {
	onEachKindOfCheck(t, func(t *testing.T, s *testserver.MySQL, db *sql.DB) {
		s.Exec("CREATE TABLE IF NOT EXISTS totals (id VARCHAR(20) PRIMARY KEY, n INT NOT NULL)")
		s.Exec("REPLACE totals VALUES ('x', 0)")
		require.NoError(t, guardByTxLock(long(t), db, "x", 0, nothing))
		var confirmed atomic.Int32
		add := func(level sql.IsolationLevel, readsEarly bool) error {
			tx, err := db.BeginTx(long(t), &sql.TxOptions{Isolation: level})
			if err != nil {
				return err
			}
			defer func() { _ = tx.Rollback() }()
			if readsEarly {
				_, err = tx.Exec("SELECT COUNT(*) FROM notes")
			}
			if err == nil {
				_, err = mysql.TxLock(long(t), tx, "x", readCommitted)
			}
			if err != nil {
				return err
			}
			var n int
			if err = tx.QueryRow("SELECT n FROM totals").Scan(&n); err != nil {
				return err
			}
			return errors.Join(errorOf(tx.Exec("UPDATE totals SET n = ?", n+1)), tx.Commit())
		}
		var workers sync.WaitGroup
		for i := range 12 {
			level, readsEarly := []sql.IsolationLevel{sql.LevelRepeatableRead, sql.LevelReadCommitted}[i%2], i%4 < 2
			workers.Go(func() {
				for range 10 {
					switch err := add(level, readsEarly); {
					case err == nil:
						confirmed.Add(1)
					case readsEarly && level == sql.LevelRepeatableRead:
						assert.ErrorIs(t, err, mysql.ErrReadBefore)
					default:
						assert.NoError(t, err, "%v, early read: %v", level, readsEarly)
					}
				}
			})
		}
		workers.Wait()
		require.Equal(t, []string{fmt.Sprint(confirmed.Load())}, s.Strings("SELECT n FROM totals"))
	})
}

// SERIALIZABLE with innodb_snapshot_isolation is missing, because it can fail; see Isolation.
func TestASecondTxLockSeesItsLastHolderAtTheDocumentedLevels(t *testing.T) {
	onEachKindOfCheck(t, func(t *testing.T, s *testserver.MySQL, db *sql.DB) {
		levels := []sql.IsolationLevel{sql.LevelReadCommitted}
		var setting bool
		if hasSnapshotIsolation(s) {
			require.NoError(t, db.QueryRow("SELECT @@innodb_snapshot_isolation").Scan(&setting))
		}
		if !setting {
			levels = append(levels, sql.LevelSerializable)
		}
		for _, level := range levels {
			a, b := fmt.Sprint(t.Name(), level, "a"), fmt.Sprint(t.Name(), level, "b")
			for range 2 { // the names are new, and then known
				s.Exec("DELETE FROM notes")
				tx := beginAt(t, db, level)
				require.NoError(t, errorOf(mysql.TxLock(long(t), tx, a, mysql.Isolation(level))))
				require.NoError(t, guardByTxLock(long(t), db, b, 0, note("seen")))
				require.NoError(t, errorOf(mysql.TxLock(long(t), tx, b, mysql.Isolation(level))))
				require.Equal(t, 1, countNotes(t, tx))
				require.NoError(t, tx.Commit())
			}
		}
	})
}
