package pg_test

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/pg"
)

// A waiter's statement keeps CREATE INDEX CONCURRENTLY waiting, on any table.
func TestWaitersDoNotHoldUpTheDatabase(t *testing.T) {
	eachStyle(t, func(t *testing.T, style string) {
		db := database(t)
		pool := connect(t, db.URL())
		_, err := pool.Exec(long(t), "CREATE TABLE data (i int)")
		require.NoError(t, err)
		l := locker(t, style, pool, fencelock.TTL(time.Minute))
		lock := acquire(t, l, "a")
		done := make(chan error, 1)
		go func() {
			lock, err := locker(t, style, connect(t, db.URL())).Acquire(long(t), "a")
			if err == nil {
				err = lock.Release(long(t))
			}
			done <- err
		}()
		waiting(t, l, "a", 1)
		ctx, cancel := context.WithTimeout(long(t), 10*time.Second)
		defer cancel()
		_, err = pool.Exec(ctx, "CREATE INDEX CONCURRENTLY ON data (i)")
		require.NoError(t, err)
		require.Empty(t, done, "the waiter waits on")
		release(t, lock)
		require.NoError(t, <-done)
	})
}

// A wait that times out at the moment of the grant keeps nothing.
func TestNothingIsKeptWhenSlicesEnd(t *testing.T) {
	t.Cleanup(pg.SetSlice(5 * time.Millisecond))
	eachStyle(t, func(t *testing.T, style string) {
		db := database(t)
		var all sync.WaitGroup
		for range 6 {
			l := locker(t, style, connect(t, db.URL()), fencelock.Passes(0))
			all.Go(func() {
				for range 20 {
					lock, err := l.Acquire(long(t), "a")
					if err != nil {
						t.Error(err)
						return
					}
					<-time.After(4 * time.Millisecond)
					if err := lock.Release(long(t)); err != nil {
						t.Error(err)
					}
				}
			})
		}
		all.Wait()
		l := locker(t, style, connect(t, db.URL()))
		waiting(t, l, "a", 0)
		lock, err := l.TryAcquire(long(t), "a")
		require.NoError(t, err, "nobody has it any more")
		release(t, lock)
	})
}

// An operator's pg_cancel_backend ends a statement, not the wait.
func TestCancelledStatementIsRepeated(t *testing.T) {
	eachStyle(t, func(t *testing.T, style string) {
		db := database(t)
		l := locker(t, style, connect(t, db.URL()))
		lock := acquire(t, l, "a")
		done := make(chan error, 1)
		go func() {
			lock, err := locker(t, style, connect(t, db.URL())).Acquire(long(t), "a")
			if err == nil {
				err = lock.Release(long(t))
			}
			done <- err
		}()
		waiting(t, l, "a", 1)
		eventually(t, func() bool { // the server shows the wait event only while the statement sleeps
			return len(db.Strings(`SELECT pg_cancel_backend(pid) FROM pg_stat_activity
				WHERE application_name LIKE 'fencelock%' AND wait_event_type = 'Lock' AND datname = current_database()`)) == 1
		}, "the waiting statement is cancelled")
		waiting(t, l, "a", 1)
		release(t, lock)
		require.NoError(t, <-done)
	})
}

// Each statement waits only for a short time, but the next one keeps the place in the queue.
func TestLongWaitsAreFair(t *testing.T) {
	eachStyle(t, func(t *testing.T, style string) {
		// The four sessions at the head of the queue keep their order only if all of them get the lock within one slice. If the
		// machine is too slow for that, the test goes on with a longer slice, which is still shorter than the real one.
		const shortest, longest = 200 * time.Millisecond, 800 * time.Millisecond
		for slice, again := shortest, true; again; slice *= 2 {
			again = false
			t.Run(slice.String(), func(t *testing.T) {
				locks, perLock := takeTurns(t, style, slice)
				t.Log(locks, perLock)
				fair, tooSlow := slices.Max(locks) <= 2*slices.Min(locks), 8*perLock > slice
				again = !fair && tooSlow && slice < longest
				require.True(t, fair || again, "locks of each process: %v", locks)
			})
		}
	})
}

// takeTurns lets many processes compete for one lock. It returns how often each got it, and the mean time from one grant to the next.
func takeTurns(t *testing.T, style string, slice time.Duration) (locks []int, perLock time.Duration) {
	t.Cleanup(pg.SetSlice(slice))
	db := database(t)
	const processes, rounds = 24, 5
	ctx, cancel := context.WithCancel(long(t))
	defer cancel()
	var all sync.WaitGroup
	var mu sync.Mutex
	locks, total := make([]int, processes), 0
	first := locker(t, style, connect(t, db.URL()))
	start := acquire(t, first, "a")
	for i := range processes {
		l := locker(t, style, connect(t, db.URL()), fencelock.Passes(0))
		all.Go(func() {
			for {
				lock, err := l.Acquire(ctx, "a")
				if err != nil {
					return // the others have finished
				}
				mu.Lock()
				locks[i]++
				if total++; total == processes*rounds {
					cancel()
				}
				mu.Unlock()
				<-time.After(slice / 13) // all of them are longer than a statement waits
				if err := lock.Release(context.WithoutCancel(ctx)); err != nil {
					t.Error(err)
				}
			}
		})
	}
	waiting(t, first, "a", processes)
	began := time.Now()
	release(t, start)
	all.Wait()
	return locks, time.Since(began) / time.Duration(total)
}
