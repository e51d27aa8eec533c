package testsql

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/sqllease"
	"github.com/fencelock/fencelock/internal/test/testargs"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/mem"
	"github.com/fencelock/fencelock/semaphore"
)

// These are the tests of [RunWithTxLock] about waiting.

// limitedWaits end soon, but leave a busy machine the time for an answer.
var limitedWaits = []fencelock.Option{fencelock.Wait(0), fencelock.Wait(time.Second)}

// whileHeld calls f while another process has the lock.
func (t txTest) whileHeld(f func()) {
	require.NoError(t, t.newPool().Transact(t.ctx(), afterTxLock(t.name, func(ClientTx) error {
		f()
		return nil
	})))
}

func (t txTest) waiters() int { return len(t.db.Strings(t.Waiters)) }

func (t txTest) awaitWaiters(n int) {
	testlock.Eventually(t, func() bool { return t.waiters() >= n }, "the calls wait in the server")
}

func (t txTest) waitersLeaveThePool() {
	const calls = 200
	var all sync.WaitGroup
	defer all.Wait()
	t.whileHeld(func() {
		for range calls {
			all.Go(func() { assert.NoError(t, t.pool.WithTxLock(t.Context(), t.name, increment)) })
		}
		t.awaitWaiters(2)
		require.LessOrEqual(t, t.pool.InUse(), 2)
		testlock.Cycle(t, t.pool.NewLease(), "other")
		require.ErrorIs(t, t.call(increment, fencelock.Wait(0)), fencelock.ErrHeld, "a try passes the waiters")
	})
	all.Wait()
	t.requireCount(calls)
}

// A waiter that started again every few seconds would starve beside those of TxLock.
func (t txTest) slowHolder() {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	var all sync.WaitGroup
	defer all.Wait()
	t.whileHeld(func() {
		for range 10 {
			all.Go(func() { assert.NoError(t, t.pool.WithTxLock(t.Context(), t.name, increment)) })
		}
		t.awaitWaiters(2)
		// MySQL lists a statement before it has entered the row's queue, so the two get a head start.
		tookMore := func() bool { return t.pool.InUse() > 2 }
		assert.Never(t, tookMore, 2*time.Second, 100*time.Millisecond)
		later := t.newPool()
		all.Go(func() {
			assert.NoError(t, later.Transact(t.Context(), afterTxLock(t.name, func(tx ClientTx) error {
				before, err := tx.Int(readCounter)
				assert.Equal(t, 2, before, "calls that got the lock first")
				return err
			})))
		})
		assert.Never(t, tookMore, 9*time.Second, 100*time.Millisecond)
	})
}

func (t txTest) cancelledWaiters() {
	t.whileHeld(func() {
		for range 60 {
			ctx, cancel := context.WithTimeout(t.ctx(), 20*time.Millisecond)
			require.ErrorIs(t, t.pool.WithTxLock(ctx, t.name, increment), context.DeadlineExceeded)
			cancel()
		}
		testlock.Eventually(t, func() bool { return t.waiters() <= 2 }, "at most two sessions wait")
		testlock.Eventually(t, func() bool { return t.pool.InUse() == 0 }, "all connections are back")
	})
	require.NoError(t, t.call(increment))
	t.requireCount(1)
}

// Each session of the frozen process gets the lock, and keeps it for the idle timeout.
func (t txTest) frozenProcess() {
	frozen, proxy := t.poolBehindProxy()
	var all sync.WaitGroup
	defer all.Wait()
	defer proxy.Cut()
	t.whileHeld(func() {
		for range 200 {
			all.Go(func() { assert.Error(t, frozen.WithTxLock(t.ctx(), t.name, increment, t.IdleTimeout(time.Second))) })
		}
		t.awaitWaiters(2)
		proxy.Freeze(testserver.Both)
		assert.LessOrEqual(t, t.waiters(), 2)
	})
	require.NoError(t, t.call(increment))
	t.requireCount(1)
}

func (t txTest) saysHeld() {
	refused := func() {
		for _, wait := range limitedWaits {
			var buf testargs.Buffer
			err := t.pool.WithTxLock(t.ctx(), buf.String(t.name), increment, wait)
			buf.Overwrite()
			require.Equal(t, &fencelock.HeldError{Name: t.name}, err)
		}
	}
	t.whileHeld(refused)
	for _, locker := range t.lockers() {
		lock := testlock.Acquire(t, locker, t.name)
		refused()
		testlock.Release(t, lock)
	}
	t.requireCount(0)
}

func (t txTest) triesOnNewName() {
	const tries = 20
	results, decided := make(chan error, tries), make(chan struct{})
	for range tries {
		go func() {
			results <- t.call(func(ClientTx) error { <-decided; return nil }, fencelock.Wait(0), t.RepeatableRead, t.IdleTimeout(time.Hour))
		}()
	}
	for range tries - 1 {
		assert.ErrorIs(t, <-results, fencelock.ErrHeld)
	}
	for i := range 8 {
		assert.NoError(t, t.pool.WithTxLock(t.ctx(), fmt.Sprint(i), nothing, fencelock.Wait(0)), "no gap is locked")
	}
	close(decided)
	require.NoError(t, <-results)
}

// requireTimeouts checks calls that get no answer.
func (t txTest) requireTimeouts(pool TxPool) {
	timedOut := func(err error) {
		require.NotErrorIs(t, err, fencelock.ErrHeld)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.NotErrorIs(t, err, context.Canceled)
		require.ErrorContains(t, err, "WithTxLock")
	}
	patient := t.ctx()
	timedOut(pool.WithTxLock(patient, t.name, increment, fencelock.Wait(100*time.Millisecond)))
	if !testing.Short() {
		timedOut(pool.WithTxLock(patient, t.name, increment, fencelock.Wait(0)))
	}
	require.NoError(t, patient.Err())
	brief, cancel := context.WithTimeout(patient, 100*time.Millisecond)
	defer cancel()
	timedOut(pool.WithTxLock(brief, t.name, increment, fencelock.Wait(0)))
}

func (t txTest) silentServer() {
	if t.HangsInSilence {
		t.Skip("the client does not obey its ctx")
	}
	pool, proxy := t.poolBehindProxy()
	require.NoError(t, pool.WithTxLock(t.ctx(), t.name, nothing))
	proxy.Freeze(testserver.Both)
	t.requireTimeouts(pool)
}

func (t txTest) busyPool() {
	pool := t.Open(t.T, t.url(), 1)
	require.NoError(t, pool.WithTxLock(t.ctx(), "other", func(ClientTx) error {
		t.requireTimeouts(pool)
		err := pool.WithTxLock(t.ctx(), "other", nothing, fencelock.Wait(time.Millisecond))
		require.ErrorIs(t, err, fencelock.ErrHeld, "this process knows the holder")
		return nil
	}, t.IdleTimeout(time.Minute)))
}

func (t txTest) lockedTable() {
	require.NoError(t, t.call(nothing))
	for _, table := range t.Tables {
		require.NoError(t, t.newPool().Transact(t.ctx(), func(tx ClientTx) error {
			require.NoError(t, tx.Exec(fmt.Sprintf(t.LockTable, table)))
			var all sync.WaitGroup // at once, so that they could take each other for the holder
			for _, wait := range limitedWaits {
				all.Go(func() {
					err := t.call(increment, wait)
					assert.ErrorContains(t, err, "WithTxLock", table)
					assert.NotErrorIs(t, err, fencelock.ErrHeld, table)
				})
			}
			all.Wait()
			return tx.Exec(t.Unlock)
		}))
	}
	require.NoError(t, t.call(increment))
	t.requireCount(1)
}

// The function waits for a row for longer than the call would have waited for the lock.
func (t txTest) waitDoesNotLimitFunction() {
	testlock.Cycle(t, t.pool.NewLease(), "leased")
	var all sync.WaitGroup
	defer all.Wait()
	require.NoError(t, t.newPool().Transact(t.ctx(), func(tx ClientTx) error {
		require.NoError(t, increment(tx))
		for _, name := range []string{"new", "leased"} {
			all.Go(func() { assert.NoError(t, t.pool.WithTxLock(t.ctx(), name, increment, fencelock.Wait(0))) })
		}
		seconds := 6 // outlasts the whole limit of Wait(0)
		if testing.Short() {
			seconds = 2 // outlasts only that of its statements
		}
		return tx.Exec(fmt.Sprintf(t.Sleep, seconds))
	}))
}

func (t txTest) insideWithLock() {
	elsewhere, err := mem.New(mem.NewServer())
	for _, locker := range append(t.lockers(), testlock.Open(t, elsewhere, err)) {
		var later context.Context
		require.NoError(t, fencelock.WithLock(t.ctx(), locker, t.name, func(ctx context.Context, _ fencelock.Token) error {
			later = context.WithoutCancel(ctx)
			for _, wait := range append(slices.Clip(waits), []fencelock.Option{fencelock.Wait(0)}) {
				err = t.pool.WithTxLock(ctx, t.name, increment, wait...)
				require.ErrorContains(t, err, "inside WithLock")
				require.ErrorContains(t, err, "WithFence", "the way out")
				require.NotErrorIs(t, err, fencelock.ErrHeld)
			}
			require.ErrorContains(t, t.pool.WithTxLock(later, t.name, increment, fencelock.Wait(0)), "inside WithLock")
			require.ErrorContains(t, t.pool.WithTxLock(ctx, t.name, increment, fencelock.Prefix("free/")), "inside WithLock")
			require.ErrorContains(t, t.pool.Transact(ctx, afterTxLock(t.name, increment)), "inside WithLock")
			return t.pool.WithTxLock(ctx, t.name+"/other", increment)
		}))
		require.NoError(t, t.pool.WithTxLock(later, t.name, increment), "the function has returned")
	}
	t.requireCount(6)
}

// A semaphore only limits the load, and the token of a slot is of no use for a fence of its name.
func (t txTest) insideSemaphore() {
	locker, err := mem.New(mem.NewServer())
	slots := semaphore.New(testlock.Open(t, locker, err), 2)
	require.NoError(t, fencelock.WithLock(t.ctx(), slots, t.name, func(ctx context.Context, _ fencelock.Token) error {
		return t.pool.WithTxLock(ctx, t.name, increment)
	}))
	t.requireCount(1)
}

func (t txTest) queuesForLease() {
	queued := func() bool {
		return strings.Contains(t.db.Strings("SELECT CONCAT(queue, '') FROM fencelock_locks")[0], sqllease.TxQueueID[:8])
	}
	lock := testlock.Acquire(t, t.newPool().NewLease(), t.name)
	result := make(chan error, 1)
	go func() { result <- t.call(increment) }()
	testlock.Eventually(t, queued, "the call enters the queue")
	t.requireCount(0)
	testlock.Release(t, lock)
	require.NoError(t, <-result)
	require.False(t, queued())
}

func (t txTest) clockSetBack() {
	dead, proxy := t.poolBehindProxy()
	testlock.Acquire(t, dead.NewLease(), t.name, fencelock.TTL(2*time.Second))
	proxy.Cut()
	defer proxy.Heal()
	t.db.Exec(t.Postpone)
	require.NoError(t, t.call(increment))
}
