package pg_test

import (
	"bytes"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/pg"
)

// Each round trip of the hand-over of a busy lock fails in turn, and then none does.
func TestHandOverOfABusyLock(t *testing.T) {
	t.Parallel()
	const roundTrips = 2
	db := database(t)
	db.Exec("INSERT INTO fencelock_epoch VALUES (true, 0, $1)", time.Now().Add(time.Hour).UnixMicro()) // no raise is due
	other := locker(t, "advisory", connect(t, db.URL()))
	for failing := int64(1); failing <= roundTrips+1; failing++ {
		for _, f := range []fault{lostReply, diskFull, deadlock, timeout} {
			t.Run(fmt.Sprint(failing, " ", f), func(t *testing.T) {
				var w wire
				l := pg.WithSlice(locker(t, "advisory", connect(t, db.URL(), w.tap, noCancel), fencelock.TTL(time.Hour)), time.Hour)
				first := handOver(t, other, l)
				require.NoError(t, first.Err)
				release(t, first.Lock)

				var sent atomic.Int64
				w.reset(func(_ int, request []byte) fault {
					if bytes.Contains(request, []byte("fencelock Advisory ")) && sent.Add(1) == failing {
						return f
					}
					return noFault
				})
				second := handOver(t, other, l)
				w.reset(nil)
				if failing > roundTrips {
					require.NoError(t, second.Err)
					require.EqualValues(t, roundTrips, sent.Load())
				}
				if second.Err == nil {
					release(t, second.Lock)
				}
				require.NotErrorIs(t, second.Err, fencelock.ErrHeld)
				cycle(t, other, "a") // nothing is left behind
			})
		}
	}
}

func TestBusyLockInEachQueryMode(t *testing.T) {
	t.Parallel()
	db := database(t)
	db.Exec("INSERT INTO fencelock_epoch VALUES (true, 0, $1)", time.Now().Add(time.Hour).UnixMicro())
	for _, style := range sessionStyles {
		other := locker(t, style, connect(t, db.URL()))
		for _, mode := range []string{"cache_statement", "cache_describe", "describe_exec", "exec", "simple_protocol"} {
			pool := connect(t, db.URL()+"&default_query_exec_mode="+mode)
			l := pg.WithSlice(locker(t, style, pool, fencelock.TTL(time.Hour)), time.Hour)
			for range 3 {
				next := handOver(t, other, l)
				require.NoError(t, next.Err, mode)
				release(t, next.Lock)
			}
		}
	}
}

// handOver lets next wait for a lock that first has, and returns the result of the wait.
func handOver(t *testing.T, first, next *pg.Locker) testlock.Result {
	t.Helper()
	lock, got := acquire(t, first, "a"), make(chan testlock.Result, 1)
	go func() {
		following, err := next.Acquire(long(t), "a")
		got <- testlock.Result{Lock: following, Err: err}
	}()
	eventually(t, func() bool {
		s, err := first.Status(long(t), "a")
		return len(got) > 0 || err == nil && s.Waiters > 0
	}, "it waits or has failed")
	early := len(got) > 0
	release(t, lock)
	result := <-got
	if result.Err == nil {
		require.False(t, early, "two holders")
		require.Greater(t, result.Lock.Token(), lock.Token())
	}
	return result
}

func TestBusyLockBehindAPoolerInSessionMode(t *testing.T) {
	t.Parallel()
	db := database(t)
	db.Exec("INSERT INTO fencelock_epoch VALUES (true, 0, $1)", time.Now().Add(time.Hour).UnixMicro())
	bouncer := testserver.PgBouncer(t, db, "pool_mode=session", "default_pool_size=50")
	other := locker(t, "advisory", connect(t, db.URL()))
	l := pg.WithSlice(locker(t, "advisory", connect(t, bouncer.URL()), fencelock.TTL(time.Hour)), time.Hour)
	for range 3 {
		next := handOver(t, other, l)
		require.NoError(t, next.Err)
		release(t, next.Lock)
	}
}
