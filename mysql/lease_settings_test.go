package mysql_test

import (
	"context"
	"database/sql"
	"strings"
	"testing"
	"time"

	driver "github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/sqlkit"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/mysql"
)

// With autocommit=0, the server undoes what was not committed when the pool closes a connection.
func TestAutocommitMayBeOff(t *testing.T) {
	s := database(t)
	db := dial(t, s.DSN(), func(c *driver.Config) { c.Params = map[string]string{"autocommit": "0"} })
	l, other := open(t, mysql.NewLease, db), open(t, mysql.NewLease, dial(t, s.DSN()))
	for range 3 {
		db.SetMaxIdleConns(10)
		lock := acquire(t, l, "n")
		db.SetMaxIdleConns(0) // closes them
		_, err := other.TryAcquire(long(t), "n")
		require.ErrorIs(t, err, fencelock.ErrHeld)
		release(t, lock)
		cycle(t, other, "n")
	}
}

// A connection may break while a statement waits for a row. The statement is sent again on another one.
func TestABrokenConnectionIsReplaced(t *testing.T) {
	s := database(t)
	db := dial(t, s.DSN())
	l := open(t, mysql.NewLease, db)
	cycle(t, l, "n")
	tx, err := dial(t, s.DSN()).BeginTx(long(t), nil)
	require.NoError(t, err)
	_, err = tx.Exec("SELECT 1 FROM fencelock_locks WHERE lock_key = " + keyOf("n") + " FOR UPDATE")
	require.NoError(t, err)
	got := make(chan error, 1)
	go func() {
		lock, err := l.Acquire(long(t), "n")
		if err == nil {
			err = lock.Release(long(t))
		}
		got <- err
	}()
	var waiting []string
	eventually(t, func() bool {
		waiting = s.Strings("SELECT ID FROM information_schema.PROCESSLIST WHERE DB = DATABASE() AND INFO LIKE 'INSERT%fencelock_locks%'")
		return len(waiting) == 1
	}, "the attempt waits for the row")
	kill(t, s, waiting[0])
	require.NoError(t, tx.Rollback())
	require.NoError(t, <-got)
}

// A waiter that has given up leaves the queue, so nobody has to leave the lock to it.
func TestWhoHasGivenUpNoLongerCounts(t *testing.T) {
	t.Parallel()
	s := database(t)
	l, waiter := open(t, mysql.NewLease, dial(t, s.DSN())), open(t, mysql.NewLease, dial(t, s.DSN()))
	for range 2 {
		lock := acquire(t, l, "n")
		err := testlock.FailToAcquire(t, waiter, "n", 300*time.Millisecond)
		require.ErrorIs(t, err, fencelock.ErrHeld)
		eventually(t, func() bool {
			status, err := l.Status(long(t), "n")
			return err == nil && status.Waiters <= 0
		}, "the waiter leaves")
		release(t, lock)
		lock, err = l.TryAcquire(long(t), "n")
		require.NoError(t, err, "nobody waits")
		release(t, lock)
	}
}

// Break finds the session that has held a lock for more than a week, although its row looks old to Prune.
func TestBreakFindsTheSessionAfterPrune(t *testing.T) {
	s := database(t)
	db := dial(t, s.DSN())
	for style, create := range map[string]constructor{"advisory": mysql.NewAdvisory, "row": mysql.NewRow} {
		l := open(t, create, db)
		lock := acquire(t, l, style)
		s.Exec("UPDATE fencelock_locks SET expires_at = 0, token = token - ? WHERE lock_key = "+keyOf(style), (8 * 24 * time.Hour).Microseconds())
		_, err := mysql.Prune(long(t), db)
		require.NoError(t, err)
		require.NoError(t, l.Break(long(t), style, lock.Token()), style)
		lost(t, lock, 20*time.Second)
	}
}

// A session that had the lock before may hold another one by now. Break must not end it because of the first lock.
func TestBreakLeavesOtherLocksAlone(t *testing.T) {
	s := database(t)
	db := dial(t, s.DSN())
	for style, create := range map[string]constructor{"advisory": mysql.NewAdvisory, "row": mysql.NewRow} {
		l, name, other := open(t, create, db), style, style+" 2"
		cycle(t, l, name)
		lock := acquire(t, l, other)
		require.Len(t, s.Strings("SELECT DISTINCT locker FROM fencelock_locks WHERE lock_key IN ("+keyOf(name)+", "+keyOf(other)+")"), 1,
			"the same session had both locks")

		// Somebody without a token has the first lock now.
		tx, err := db.BeginTx(long(t), &sql.TxOptions{Isolation: sql.LevelReadCommitted})
		require.NoError(t, err)
		if style == "row" {
			_, err = mysql.TxLock(long(t), tx, name, readCommitted)
		} else {
			_, err = tx.Exec("DO GET_LOCK(?, 0)", sqlkit.KeyOf("fencelock/"+name).Hex())
		}
		require.NoError(t, err)
		status, err := l.Status(long(t), name)
		require.NoError(t, err)
		require.True(t, status.Held)
		require.ErrorContains(t, l.Break(long(t), name, status.Token), "cannot find the session")
		release(t, lock)
		_, err = tx.Exec("DO RELEASE_ALL_LOCKS()")
		require.NoError(t, err)
		require.NoError(t, tx.Rollback())
	}
}

// A lease and a session can have locks with the same name. Each keeps its own first token.
func TestLeasesAndSessionsMayUseOneName(t *testing.T) {
	s := database(t)
	db := dial(t, s.DSN())
	session, l := open(t, mysql.NewAdvisory, db), open(t, mysql.NewLease, db)
	for range 2 {
		lock, leased := acquire(t, session, "n"), acquire(t, l, "n")
		for who, k := range map[*mysql.Locker]fencelock.Lock{session: lock, l: leased} {
			status, err := who.Status(long(t), "n")
			require.NoError(t, err)
			require.Equal(t, k.Token(), status.Token)
		}
		require.NoError(t, session.Break(long(t), "n", lock.Token()))
		lost(t, lock, 20*time.Second)
		release(t, leased)
	}
}

// The cancellation of an attempt closes its connection, so the undoing often has to log in first.
// Until it arrives, the lock stays taken. It must not wait for a statement to be prepared as well.
func TestACancelledAttemptIsUndoneInOneRequest(t *testing.T) {
	t.Parallel()
	s := database(t)
	db, sp := spyOn(t, s.DSN())
	l := open(t, mysql.NewLease, db)
	cycle(t, l, "n")
	ctx, cancel := context.WithCancel(long(t))
	var undoing []string
	sp.set(func(c *spyConn, text string, send func() error) error {
		if ctx.Err() != nil {
			undoing = append(undoing, strings.Fields(text)[0])
		} else if strings.HasPrefix(text, "INSERT") {
			defer cancel()
			return loseReply(c, text, send)
		}
		return send()
	})
	_, err := l.Acquire(ctx, "n")
	require.ErrorIs(t, err, context.Canceled)
	require.NoError(t, l.Close(long(t)))
	require.Equal(t, []string{"UPDATE"}, undoing)
	require.Empty(t, s.Strings("SELECT 1 FROM fencelock_locks WHERE owner IS NOT NULL"))
}
