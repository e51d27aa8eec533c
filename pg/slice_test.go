package pg_test

import (
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/pg"
)

// A waiter's statement keeps CREATE INDEX CONCURRENTLY waiting, on any table.
func TestWaitersDoNotHoldUpTheDatabase(t *testing.T) {
	t.Parallel()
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
		_, err = pool.Exec(long(t), "CREATE INDEX CONCURRENTLY ON data (i)")
		require.NoError(t, err)
		require.Empty(t, done, "the waiter waits on")
		release(t, lock)
		require.NoError(t, <-done)
	})
}

// A wait that times out at the moment of the grant keeps nothing.
func TestNothingIsKeptWhenSlicesEnd(t *testing.T) {
	t.Parallel()
	eachStyle(t, func(t *testing.T, style string) {
		db := database(t)
		var all sync.WaitGroup
		for range 6 {
			l := pg.WithSlice(locker(t, style, connect(t, db.URL()), fencelock.Passes(0)), 5*time.Millisecond)
			all.Go(func() {
				for range rounds(20) {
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
	t.Parallel()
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

// Each statement waits only for a short time, but the next one keeps the place in the queue. Only the
// four sessions at its head can change places. So the one at index i needs the ticket of i-4, whose
// owner has had the lock by then.
func TestLongWaitsKeepTheirPlace(t *testing.T) {
	t.Parallel()
	eachStyle(t, func(t *testing.T, style string) {
		db := database(t)
		const processes, slice = 12, 100 * time.Millisecond
		first := locker(t, style, connect(t, db.URL()))
		start := acquire(t, first, "a")
		order := make(chan int, processes)
		var all sync.WaitGroup
		for i := range processes {
			l := pg.WithSlice(locker(t, style, connect(t, db.URL())), slice)
			all.Go(func() {
				lock, err := l.Acquire(long(t), "a")
				if !assert.NoError(t, err) {
					return
				}
				order <- i
				time.Sleep(slice / 2) // so that most wait for several slices
				assert.NoError(t, lock.Release(long(t)))
			})
			waiting(t, first, "a", i+1)
		}
		release(t, start)
		all.Wait()
		close(order)
		var served []int
		for i := range order {
			if i >= 4 {
				require.Contains(t, served, i-4, "%d has overtaken it", i)
			}
			served = append(served, i)
		}
	})
}
