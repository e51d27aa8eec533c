package mysql_test

import (
	"database/sql"
	"strings"
	"testing"

	driver "github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/mysql"
)

// lockOrAdmit has the calls for a transaction that somebody else has begun.
var lockOrAdmit = map[string]func(t *testing.T, tx *sql.Tx, opts ...fencelock.Option) error{
	"TxLock": func(t *testing.T, tx *sql.Tx, opts ...fencelock.Option) error {
		return errorOf(mysql.TxLock(long(t), tx, "n", opts...))
	},
	"Admit": func(t *testing.T, tx *sql.Tx, opts ...fencelock.Option) error {
		fence, err := mysql.NewFence(tx, opts...)
		require.NoError(t, err)
		return fence.Admit(long(t), "n", 5)
	},
}

const beginEdit = "BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelReadCommitted})"

func requireLevelRefused(t *testing.T, err error) {
	t.Helper()
	require.ErrorContains(t, err, beginEdit)
	require.ErrorContains(t, err, "mysql.Isolation(sql.LevelReadCommitted)")
	require.NotErrorIs(t, err, mysql.ErrReadBefore, "callers repeat the transaction after that")
}

func TestTxLockAndAdmitNeedAKnownLevel(t *testing.T) {
	t.Parallel()
	for name, call := range lockOrAdmit {
		t.Run(name, func(t *testing.T) {
			s := database(t)
			db := dial(t, s.DSN())
			db.SetMaxOpenConns(1) // nothing may stay on the connection
			with := func(opts ...fencelock.Option) func(*sql.Tx) error {
				return func(tx *sql.Tx) error { return call(t, tx, opts...) }
			}
			repeatable := mysql.Isolation(sql.LevelRepeatableRead)

			requireLevelRefused(t, inTx(long(t), db, with()))
			requireLevelRefused(t, inTx(long(t), db, with(repeatable)))
			requireLevelRefused(t, inTxAt(long(t), db, sql.LevelReadCommitted, with()))
			requireLevelRefused(t, mysql.WithFence(long(t), db, "outer", 1, with()))
			requireLevelRefused(t, mysql.WithTxLock(long(t), db, "other", with(), repeatable))
			require.NoError(t, inTxAt(long(t), db, sql.LevelReadCommitted, with(readCommitted)))
			require.NoError(t, mysql.WithFence(long(t), db, "outer", 1, with(), readCommitted))
			require.NoError(t, mysql.WithTxLock(long(t), db, "other", with()))
			require.NoError(t, mysql.WithTxLock(long(t), db, "new", with(), fencelock.Wait(0)))
			requireLevelRefused(t, inTx(long(t), db, with()))

			for _, level := range []string{"READ-UNCOMMITTED", "READ-COMMITTED", "SERIALIZABLE"} {
				db = dial(t, s.DSN(), func(c *driver.Config) { isolation(level)(t, s, c) })
				require.NoError(t, inTx(long(t), db, with()), level)
				require.NoError(t, mysql.WithFence(long(t), db, "outer", 1, with()), level)
				requireLevelRefused(t, mysql.WithFence(long(t), db, "outer", 1, with(), repeatable))
			}
		})
	}
}

// MariaDB 11.1 has deprecated the only name that earlier versions know.
func TestTheQuestionForTheLevelCausesNoWarning(t *testing.T) {
	t.Parallel()
	tx := begin(t, dial(t, database(t).DSN()))
	requireLevelRefused(t, lockOrAdmit["TxLock"](t, tx))
	var warnings int
	require.NoError(t, tx.QueryRow("SELECT @@warning_count").Scan(&warnings))
	require.Zero(t, warnings)
}

// A job may go on to wait for a row with FOR UPDATE, and must then see the commit of that row's holder.
func TestNoGuardHidesALaterCommit(t *testing.T) {
	t.Parallel()
	repeatable := mysql.Isolation(sql.LevelRepeatableRead)
	for name, guard := range map[string]groupGuard{
		"TxLock": guardByTxLock, "Admit": guardByAdmit, "Strict": guardByStrictFences,
		"WithTxLock": guardByTxLocks(nil, repeatable), "WithFence": guardByFence(),
	} {
		t.Run(name, func(t *testing.T) {
			onEachKindOfCheck(t, func(t *testing.T, s *testserver.MySQL, db *sql.DB) {
				s.Exec("DELETE FROM notes")
				for i, history := range []string{"new", "known", "leased", "with a trigger"} {
					switch history {
					case "leased":
						cycle(t, open(t, mysql.NewLease, db), t.Name())
					case "with a trigger":
						s.Exec("CREATE TRIGGER hides AFTER UPDATE ON fencelock_fences FOR EACH ROW SET @seen = 1")
						t.Cleanup(func() { s.Exec("DROP TRIGGER hides") })
					}
					require.NoError(t, guard(long(t), db, t.Name(), fencelock.Token(i+1), func(tx *sql.Tx) error {
						s.Exec("INSERT INTO notes VALUES ('seen')")
						require.Equal(t, i+1, countNotes(t, tx), history)
						return nil
					}))
				}
			})
		})
	}
}

func TestTheLevelAppliesToOneTransaction(t *testing.T) {
	t.Parallel()
	for _, known := range []bool{true, false} { // whether the server knows our variable
		s := database(t)
		s.Exec("CREATE TABLE t (n INT) ENGINE = InnoDB SELECT 0 AS n")
		db, sp := spyOn(t, s.DSN())
		db.SetMaxOpenConns(1)
		db.SetConnMaxIdleTime(0)
		sp.set(func(_ *spyConn, text string, send func() error) error {
			if !known && strings.Contains(text, "_isolation =") {
				_, err := s.Try("SET @@no_such_variable = 1")
				return err
			}
			return send()
		})
		seesCommits := func(want bool) func(*sql.Tx) error {
			return func(tx *sql.Tx) error {
				var before, after int
				require.NoError(t, tx.QueryRow("SELECT n FROM t").Scan(&before))
				s.Exec("UPDATE t SET n = n + 1")
				require.NoError(t, tx.QueryRow("SELECT n FROM t").Scan(&after))
				require.Equal(t, want, after > before)
				return nil
			}
		}
		require.NoError(t, mysql.WithTxLock(long(t), db, "x", seesCommits(true)))
		require.NoError(t, inTx(long(t), db, seesCommits(false)))
	}
}

// MySQL does not understand the name of a level in such a character set.
func TestTheLevelAppliesOnAConnectionInUTF16(t *testing.T) {
	t.Parallel()
	s := database(t)
	s.Exec("CREATE TABLE t (n INT) ENGINE = InnoDB SELECT 0 AS n")
	db := dial(t, s.DSN(), params("character_set_connection=utf16"))
	for level, want := range map[sql.IsolationLevel][2]bool{ // a dirty read, and a later commit
		sql.LevelReadUncommitted: {true, true},
		sql.LevelReadCommitted:   {false, true},
		sql.LevelRepeatableRead:  {false, false},
	} {
		require.NoError(t, mysql.WithTxLock(long(t), db, "x", func(tx *sql.Tx) error {
			read := func() (n int) {
				require.NoError(t, tx.QueryRow("SELECT n FROM t").Scan(&n))
				return n
			}
			before, writer := read(), begin(t, db)
			require.NoError(t, errorOf(writer.Exec("UPDATE t SET n = n + 1")))
			dirty := read()
			require.NoError(t, writer.Commit())
			require.Equal(t, want, [2]bool{dirty > before, read() > before}, level)
			return nil
		}, mysql.Isolation(level)))
	}
	require.NoError(t, mysql.WithFence(long(t), db, "y", 1, func(tx *sql.Tx) error {
		require.NoError(t, tx.QueryRow("SELECT n FROM t").Scan(new(int)))
		_, err := s.Try("SELECT n FROM t FOR UPDATE NOWAIT")
		require.Error(t, err, "under SERIALIZABLE, a read locks its rows")
		return nil
	}, mysql.Isolation(sql.LevelSerializable)))
}
