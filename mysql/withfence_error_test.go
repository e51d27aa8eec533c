package mysql_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	driver "github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/mysql"
)

// noteAndFindNoRow writes, and then returns the error of a look-up that finds nothing.
func noteAndFindNoRow(tx *sql.Tx) error {
	if err := note("undone")(tx); err != nil {
		return err
	}
	return tx.QueryRow("SELECT text FROM notes WHERE text = 'missing'").Scan(new(string))
}

// requireOutdated checks that err quotes answer, and invites neither to act on it nor to look for
// the writes of the function.
func requireOutdated(t testing.TB, err, answer error) {
	t.Helper()
	require.ErrorContains(t, err, answer.Error())
	require.NotErrorIs(t, err, answer)
	require.NotErrorIs(t, err, mysql.ErrCommitUnknown)
}

func TestAnErrorOfTheFunctionFencesTheFormerHolderOut(t *testing.T) {
	t.Parallel()
	s, written := notes(t)
	// With sql_select_limit=0, the pool assumes a replication group.
	for _, dsn := range []string{"", "autocommit=0", "sql_select_limit=0", "sql_safe_updates=1"} {
		db := dial(t, s.DSN(), params(dsn))
		for _, level := range []sql.IsolationLevel{sql.LevelDefault, sql.LevelReadCommitted, sql.LevelSerializable} {
			name := fmt.Sprint(dsn, level)
			for _, token := range []fencelock.Token{20, 30} { // the first one creates the row
				require.Same(t, sql.ErrNoRows, mysql.WithFence(long(t), db, name, token, noteAndFindNoRow, mysql.Isolation(level)), name)
				require.ErrorIs(t, mysql.WithFence(long(t), db, name, token-1, note("late")), fencelock.ErrStale, name)
			}
		}
	}
	require.Empty(t, written())
}

// noInvoice has the field by which we recognise the errors of the driver.
type noInvoice struct{ Number int }

func (noInvoice) Error() string { return "no such invoice" }

func TestAnErrorThatLooksLikeADeadlockFencesTheFormerHolderOut(t *testing.T) {
	t.Parallel()
	s, _ := notes(t)
	db := dial(t, s.DSN())
	require.ErrorIs(t, mysql.WithFence(long(t), db, "n", 2, func(*sql.Tx) error { return noInvoice{1213} }), noInvoice{1213})
	require.ErrorIs(t, mysql.WithFence(long(t), db, "n", 1, note("late")), fencelock.ErrStale)
}

// A function may give up on a goroutine that still writes, for example after a timeout.
func TestAWriteAfterTheErrorOfTheFunctionIsNotCommitted(t *testing.T) {
	t.Parallel()
	s, written := notes(t)
	db := dial(t, s.DSN())
	for token := range fencelock.Token(30) {
		var writer sync.WaitGroup
		err := mysql.WithFence(long(t), db, "n", token+2, func(tx *sql.Tx) error {
			writing := make(chan struct{})
			writer.Go(func() {
				writeErr := note("undone")(tx)
				close(writing)
				for writeErr == nil {
					writeErr = note("late")(tx)
				}
			})
			<-writing
			return sql.ErrNoRows
		})
		writer.Wait()
		require.Same(t, sql.ErrNoRows, err)
		require.Empty(t, written())
		require.ErrorIs(t, mysql.WithFence(long(t), db, "n", token+1, nothing), fencelock.ErrStale)
	}
}

func TestAStrictTokenMayStillWriteOnceAfterAnError(t *testing.T) {
	t.Parallel()
	s, written := notes(t)
	db := dial(t, s.DSN())
	names := []string{"a", "b"}
	for _, token := range []fencelock.Token{1, 20} {
		with := func(fn func(*sql.Tx) error) error {
			return mysql.WithFences(long(t), db, names, []fencelock.Token{token, token + 5}, fn, mysql.Strict())
		}
		require.Same(t, sql.ErrNoRows, with(noteAndFindNoRow))
		require.ErrorIs(t, mysql.WithFence(long(t), db, "b", token+4, note("late")), fencelock.ErrStale)
		require.NoError(t, with(note(fmt.Sprint(int64(token)))))
		require.ErrorIs(t, with(noteAndFindNoRow), fencelock.ErrStale)
		require.Same(t, sql.ErrNoRows, mysql.WithFence(long(t), db, "a", token, noteAndFindNoRow))
		require.ErrorIs(t, mysql.WithFence(long(t), db, "a", token, note("twice"), mysql.Strict()), fencelock.ErrStale,
			"an error gives no write back that has been committed")
	}
	require.Equal(t, []string{"1", "20"}, written())
}

func TestWithFencesAdmitsNoTokenIfOneIsStale(t *testing.T) {
	t.Parallel()
	s, _ := notes(t)
	db := dial(t, s.DSN())
	require.NoError(t, mysql.WithFence(long(t), db, "b", 30, nothing))
	err := mysql.WithFences(long(t), db, []string{"a", "b", "c"}, []fencelock.Token{20, 20, 20}, noteAndFindNoRow)
	require.ErrorIs(t, err, fencelock.ErrStale)
	require.NoError(t, mysql.WithFences(long(t), db, []string{"a", "c"}, []fencelock.Token{1, 1}, nothing))
}

// MariaDB reports NOWAIT as a lock timeout. That ends only the statement.
func TestAnErrorOfAStatementKeepsTheAdmission(t *testing.T) {
	t.Parallel()
	s, _ := notes(t)
	s.Exec("CREATE TABLE items (id INT PRIMARY KEY) ENGINE = InnoDB")
	s.Exec("INSERT INTO items VALUES (1), (2)")
	db := dial(t, s.DSN())
	_, err := begin(t, db).Exec("DELETE FROM items WHERE id = 2")
	require.NoError(t, err)
	for _, statement := range []string{"INSERT INTO items VALUES (1)", "SELECT 1 FROM items WHERE id = 2 FOR UPDATE NOWAIT"} {
		var own error
		err = mysql.WithFence(long(t), db, statement, 20, func(tx *sql.Tx) error {
			_, own = tx.Exec(statement)
			return own
		})
		require.Error(t, own)
		require.Same(t, own, err)
		require.ErrorIs(t, mysql.WithFence(long(t), db, statement, 10, nothing), fencelock.ErrStale, statement)
	}
}

func TestAnErrorWithRowsLeftOpenIsOnlyQuoted(t *testing.T) {
	t.Parallel()
	s, written := notes(t)
	errSoldOut := errors.New("sold out")
	err := mysql.WithFence(long(t), dial(t, s.DSN()), "n", 20, func(tx *sql.Tx) error {
		require.NoError(t, note("undone")(tx))
		rows, err := tx.Query("SELECT 1 UNION SELECT 2") //nolint:rowserrcheck,sqlclosecheck // the mistake under test
		require.NoError(t, err)
		require.True(t, rows.Next())
		return errSoldOut
	})
	requireOutdated(t, err, errSoldOut)
	require.ErrorContains(t, err, "#a-transaction-loses-its-connection")
	require.Empty(t, written())
}

func TestAnErrorAfterTheFunctionsOwnRollbackIsOnlyQuoted(t *testing.T) {
	t.Parallel()
	db := dial(t, database(t).DSN())
	for _, rollBack := range []func(*sql.Tx) error{
		(*sql.Tx).Rollback,
		func(tx *sql.Tx) error { return errorOf(tx.Exec("ROLLBACK")) }, // as by an ignored deadlock
	} {
		err := mysql.WithFence(long(t), db, "n", 20, func(tx *sql.Tx) error {
			require.NoError(t, rollBack(tx))
			return sql.ErrNoRows
		})
		requireOutdated(t, err, sql.ErrNoRows)
		require.ErrorIs(t, err, mysql.ErrTxEnded)
	}
}

// With completion_type=RELEASE, the server closes the connection after a commit.
func TestTheFunctionsOwnCommitIsReportedAlthoughTheConnectionHasEnded(t *testing.T) {
	t.Parallel()
	s, written := notes(t)
	db := dial(t, s.DSN(), params("completion_type=2"))
	err := mysql.WithFence(long(t), db, "n", 20, func(tx *sql.Tx) error {
		require.NoError(t, note("committed")(tx))
		require.NoError(t, tx.Commit())
		return sql.ErrNoRows
	})
	require.Equal(t, []string{"committed"}, written())
	require.ErrorIs(t, err, mysql.ErrTxEnded)
}

// The driver closes the connection, so the admission is lost. But a timeout says nothing about the
// data, and callers test for it.
func TestTheTimeoutOfAStatementOfTheFunctionStillMatches(t *testing.T) {
	t.Parallel()
	err := mysql.WithFence(long(t), dial(t, database(t).DSN()), "n", 20, func(tx *sql.Tx) error {
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		return errorOf(tx.ExecContext(ctx, "DO SLEEP(5)"))
	})
	require.ErrorIs(t, err, context.DeadlineExceeded)
}

func TestACtxThatEndsBeforeTheAdmissionIsCommittedHidesTheError(t *testing.T) {
	t.Parallel()
	s, _ := notes(t)
	db, sp := spyOn(t, s.DSN())
	ctx, cancel := context.WithCancel(long(t))
	defer cancel()
	sp.set(func(_ *spyConn, text string, send func() error) error {
		if strings.HasPrefix(text, "ROLLBACK TO") {
			defer cancel()
		}
		return send()
	})
	err := mysql.WithFence(ctx, db, "n", 20, noteAndFindNoRow)
	requireOutdated(t, err, sql.ErrNoRows)
	require.ErrorIs(t, err, context.Canceled)
}

// failingFenceOperation is for TestFailEachStatement. Its function's error has the number of the
// injected one, and the driver's errors match by their numbers.
func failingFenceOperation(opts ...fencelock.Option) func(*trial) {
	return func(t *trial) {
		t.server.Exec("CREATE TABLE IF NOT EXISTS undone (n INT) ENGINE = InnoDB")
		answer, answered := &driver.MySQLError{Number: 1105, Message: "the answer"}, false
		var err error
		t.failing(func() {
			err = mysql.WithFence(long(t), t.db, t.name, t.last+10, func(tx *sql.Tx) error {
				if _, insertErr := tx.Exec("INSERT INTO undone VALUES (1)"); insertErr != nil {
					return insertErr
				}
				answered = true
				return answer
			}, opts...)
		})
		require.Error(t, err)
		require.NotErrorIs(t, err, mysql.ErrCommitUnknown)
		switch {
		case answered && errors.Is(err, answer):
			require.ErrorIs(t, admitOnce(long(t), t.healthy, t.name, t.last+9), fencelock.ErrStale)
		case answered:
			requireOutdated(t, err, answer)
		}
		require.NoError(t, mysql.WithFence(long(t), t.healthy, t.name, t.last+10, nothing, mysql.Strict()))
		require.Empty(t, t.server.Strings("SELECT n FROM undone"))
	}
}
