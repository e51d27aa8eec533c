package mysql_test

import (
	"database/sql"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/mysql"
)

// warmPool returns a pool of one connection that already knows its server, and the name "known".
func warmPool(t *testing.T, s *testserver.MySQL) (*sql.DB, *spy) {
	db, sp := spyOn(t, s.DSN())
	db.SetMaxOpenConns(1)
	db.SetConnMaxIdleTime(0)
	require.NoError(t, mysql.WithTxLock(long(t), db, "known", nothing))
	return db, sp
}

func TestWithTxLockSaysErrHeldForARunningWithFence(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"known", "new"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := database(t)
			db, _ := warmPool(t, s)
			require.NoError(t, mysql.WithFence(long(t), dial(t, s.DSN()), name, 1, func(*sql.Tx) error {
				require.ErrorIs(t, mysql.WithTxLock(long(t), db, name, nothing, fencelock.Wait(0)), fencelock.ErrHeld)
				return nil
			}, mysql.IdleTimeout(time.Hour)))
			require.NoError(t, mysql.WithTxLock(long(t), db, name, nothing, fencelock.Wait(0)))
		})
	}
}

func TestALockedTableOfFencesIsNoHolder(t *testing.T) {
	t.Parallel()
	s := database(t)
	db, _ := warmPool(t, s)
	admin, err := dial(t, s.DSN()).Conn(long(t))
	require.NoError(t, err)
	defer admin.Close()
	_, err = admin.ExecContext(long(t), "LOCK TABLES fencelock_fences WRITE")
	require.NoError(t, err)

	err = mysql.WithTxLock(long(t), db, "known", nothing, fencelock.Wait(0))
	require.Error(t, err)
	require.NotErrorIs(t, err, fencelock.ErrHeld)
}

func TestEachKindOfAttemptNoticesThatItsTransactionHasEnded(t *testing.T) {
	t.Parallel()
	ddl := func(tx *sql.Tx) error { return errorOf(tx.Exec("CREATE TABLE t (n int)")) }
	for _, name := range []string{"known", "new", "held"} {
		t.Run(name, func(t *testing.T) {
			s := database(t)
			db, sp := warmPool(t, s)
			if name == "held" {
				holdUntilRefused(t, s, sp, name)
			}
			require.ErrorIs(t, mysql.WithTxLock(long(t), db, name, ddl, fencelock.Wait(time.Hour)), mysql.ErrTxEnded)
		})
	}
}

// holdUntilRefused holds a known name until the server has refused a statement that sp sees.
func holdUntilRefused(t *testing.T, s *testserver.MySQL, sp *spy, name string) {
	other := dial(t, s.DSN())
	require.NoError(t, mysql.WithTxLock(long(t), other, name, nothing))
	holder := beginToLock(t, other)
	txLock(t, holder, name)
	sp.set(func(_ *spyConn, text string, send func() error) error {
		if strings.HasPrefix(text, "SET @@session.autocommit = @") { // the refused attempt has ended
			_ = holder.Commit()
		}
		return send()
	})
}

func TestWithTxLockNoticesADeadlockThatItsFunctionIgnores(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"known", "new"} {
		t.Run(name, func(t *testing.T) {
			s := database(t)
			s.Exec("CREATE TABLE t (id int PRIMARY KEY, n int) ENGINE = InnoDB")
			s.Exec("INSERT INTO t VALUES (1, 0), (2, 0)")
			db, _ := warmPool(t, s)
			rival := begin(t, dial(t, s.DSN()))
			for id := 100; id < 150; id++ { // the server rolls the smaller transaction back
				require.NoError(t, errorOf(rival.Exec("INSERT INTO t VALUES (?, 0)", id)))
			}
			require.NoError(t, errorOf(rival.Exec("UPDATE t SET n = 1 WHERE id = 2")))

			err := mysql.WithTxLock(long(t), db, name, func(tx *sql.Tx) error {
				require.NoError(t, errorOf(tx.Exec("UPDATE t SET n = 2 WHERE id = 1")))
				rivalDone := make(chan error, 1)
				go func() { rivalDone <- errorOf(rival.Exec("UPDATE t SET n = 1 WHERE id = 1")) }()
				require.ErrorContains(t, errorOf(tx.Exec("UPDATE t SET n = 2 WHERE id = 2")), "1213")
				require.NoError(t, <-rivalDone)
				return errorOf(tx.Exec("INSERT INTO t VALUES (3, 2)"))
			}, fencelock.Wait(time.Hour))
			require.ErrorIs(t, err, mysql.ErrTxEnded)
			require.Equal(t, []string{"0"}, s.Strings("SELECT COUNT(*) FROM t WHERE n = 2"))
		})
	}
}

func TestTheLimitsOfAWaitReachNeitherTheFunctionNorThePool(t *testing.T) {
	t.Parallel()
	const (
		limits  = "SELECT CONCAT_WS(' ', CONNECTION_ID(), @@innodb_lock_wait_timeout, @@lock_wait_timeout)"
		session = "SELECT CONCAT_WS(' ', @@autocommit, @@wait_timeout, @@net_read_timeout, @fencelock_level)"
	)
	s := database(t)
	db, sp := warmPool(t, s)
	ask := func(row *sql.Row) (answer string) {
		require.NoError(t, row.Scan(&answer))
		return answer
	}
	wantLimits, wantSession := ask(db.QueryRow(limits)), ask(db.QueryRow(session))
	for _, name := range []string{"known", "new", "held"} {
		if name == "held" {
			holdUntilRefused(t, s, sp, name)
		}
		require.NoError(t, mysql.WithTxLock(long(t), db, name, func(tx *sql.Tx) error {
			require.Equal(t, wantLimits, ask(tx.QueryRow(limits)), name)
			return nil
		}, fencelock.Wait(40*time.Second)))
		require.Equal(t, wantLimits, ask(db.QueryRow(limits)), name)
		require.Equal(t, wantSession, ask(db.QueryRow(session)), name)
	}
}

// After SET STATEMENT, MariaDB takes 50, the built-in default, for the word DEFAULT.
func TestThePoolKeepsATimeoutOf50BesideAnotherGlobalOne(t *testing.T) {
	t.Parallel()
	s := testserver.StartMySQL(t, "--innodb-lock-wait-timeout=7")
	migrate(t, s)
	db := dial(t, s.DSN(), params("innodb_lock_wait_timeout=50"))
	db.SetMaxOpenConns(1)
	db.SetConnMaxIdleTime(0)
	for _, wait := range []time.Duration{time.Hour, time.Hour, 0} { // the first meets a new server
		require.NoError(t, mysql.WithTxLock(long(t), db, "x", nothing, fencelock.Wait(wait)))
		var timeout int
		require.NoError(t, db.QueryRow("SELECT @@innodb_lock_wait_timeout").Scan(&timeout))
		require.Equal(t, 50, timeout)
	}
}

func TestTheLevelReachesTheFunctionButNotThePool(t *testing.T) {
	t.Parallel()
	s := database(t)
	s.Exec("CREATE TABLE t (n int) ENGINE = InnoDB")
	db, sp := warmPool(t, s)
	seesCommits := func(tx *sql.Tx) bool {
		var before, after int
		require.NoError(t, tx.QueryRow("SELECT COUNT(*) FROM t").Scan(&before))
		s.Exec("INSERT INTO t VALUES (1)")
		require.NoError(t, tx.QueryRow("SELECT COUNT(*) FROM t").Scan(&after))
		return after > before
	}
	for _, name := range []string{"known", "new", "held"} {
		if name == "held" {
			holdUntilRefused(t, s, sp, name)
		}
		require.NoError(t, mysql.WithTxLock(long(t), db, name, func(tx *sql.Tx) error {
			require.True(t, seesCommits(tx), name)
			return nil
		}, fencelock.Wait(time.Hour)))
		next := begin(t, db)
		require.False(t, seesCommits(next), name)
		require.NoError(t, next.Rollback())
	}
}

func TestEachKindOfAttemptLosesItsLockInAPause(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"known", "new", "held"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := database(t)
			s.Exec("CREATE TABLE t (n int) ENGINE = InnoDB")
			db, sp := warmPool(t, s)
			if name == "held" {
				holdUntilRefused(t, s, sp, name)
			}
			other, patient := dial(t, s.DSN()), fencelock.Wait(time.Hour)
			err := mysql.WithTxLock(long(t), db, name, func(tx *sql.Tx) error {
				if _, failure := tx.Exec("INSERT INTO t VALUES (1)"); failure != nil {
					return failure
				}
				require.NoError(t, mysql.WithTxLock(long(t), other, name, nothing, patient))
				return nil
			}, patient, mysql.IdleTimeout(2*time.Second))
			require.ErrorContains(t, err, "#a-transaction-loses-its-connection")
			require.NotErrorIs(t, err, mysql.ErrCommitUnknown)
			require.Empty(t, s.Strings("SELECT n FROM t"))
		})
	}
}
