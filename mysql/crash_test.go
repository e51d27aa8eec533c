package mysql_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
)

// The torture test kills the server, too, but with the driver's default settings, and it does not
// look for the GET_LOCK that marks a session.
func TestACrashWithAHolderAndAWaiterLeavesNothing(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	s := watched(t)
	for style, create := range styles {
		db := dial(t, s.DSN(), otherSettings)
		holder, waiter := open(t, create, db, fencelock.TTL(time.Hour)), open(t, create, db)
		lock := acquire(t, holder, style)
		got := waitFor(t.Context(), waiter, style)
		if style == "lease" {
			eventually(t, func() bool { return len(s.Strings("SELECT 1 FROM fencelock_locks WHERE queue <> ''")) > 0 }, "it waits")
		} else {
			waitingThread(t, s)
		}
		s.Kill()
		r := <-got
		require.Error(t, r.err, style)
		require.NotErrorIs(t, r.err, fencelock.ErrHeld, "Acquire would wait")
		s.Restart()

		if style == "lease" {
			_, err := waiter.TryAcquire(long(t), style)
			require.ErrorIs(t, err, fencelock.ErrHeld, "a lease outlives the crash")
			release(t, lock)
		} else {
			lost(t, lock, ended)
		}
		require.Greater(t, cycle(t, waiter, style), lock.Token())
		require.NoError(t, holder.Close(long(t)))
		require.NoError(t, waiter.Close(long(t)))
		eventually(t, func() bool { return len(sessionLocks(s)) == 0 }, "the sessions end")
	}
}
