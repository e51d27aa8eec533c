package testsql

import (
	"context"
	"errors"
	"math"
	"sync/atomic"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/mem"
)

// This file tests WithTxLock and TxLock beside jobs whose lock is on another backend.

const admittedNames = "SELECT name FROM fencelock_fences WHERE claimed > 0"

// underTxLock is [txTest.call] for TxLock.
func (t txTest) underTxLock(fn func(ClientTx) error) error {
	return t.pool.Transact(t.ctx(), afterTxLock(t.name, fn))
}

func (t txTest) outdatesForeignToken() {
	require.NoError(t, t.call(increment))
	require.NoError(t, t.pool.WithFence(t.ctx(), t.name, 1, nothing), "no token was admitted before")
	require.NoError(t, t.call(increment))
	require.ErrorIs(t, t.pool.WithFence(t.ctx(), t.name, 1, increment), fencelock.ErrStale)

	require.NoError(t, t.pool.WithFence(t.ctx(), t.name, 2, increment), "the next holder")
	require.NoError(t, t.pool.WithTxLocks(t.ctx(), t.withEarlier(0), increment))
	require.ErrorIs(t, t.pool.WithFence(t.ctx(), t.name, 2, increment), fencelock.ErrStale)

	require.NoError(t, t.pool.WithFence(t.ctx(), t.name, 3, increment))
	require.NoError(t, t.call(increment, fencelock.Wait(time.Hour)), "with Wait, MySQL takes a shortcut")
	require.ErrorIs(t, t.pool.WithFence(t.ctx(), t.name, 3, increment), fencelock.ErrStale)
	t.requireCount(6)
}

func (t txTest) txLockOutdatesForeignToken() {
	require.NoError(t, t.underTxLock(increment))
	require.NoError(t, t.pool.WithFence(t.ctx(), t.name, 1, nothing), "no token was admitted before")
	require.Same(t, errUndo, t.underTxLock(func(ClientTx) error { return errUndo }))
	require.NoError(t, t.pool.WithFence(t.ctx(), t.name, 1, nothing), "a rollback outdates nothing")

	require.NoError(t, t.underTxLock(increment))
	require.ErrorIs(t, t.pool.WithFence(t.ctx(), t.name, 1, increment), fencelock.ErrStale)
	require.NoError(t, t.pool.WithFence(t.ctx(), t.name, 2, increment), "the next holder")
	t.requireCount(3)
}

func (t txTest) excludesFirstFence() {
	t.firstFenceWaitsFor(func(fn func(ClientTx) error) error { return t.call(fn) })
}

func (t txTest) txLockExcludesFirstFence() { t.firstFenceWaitsFor(t.underTxLock) }

func (t txTest) firstFenceWaitsFor(locked func(func(ClientTx) error) error) {
	fenced := make(chan error, 1)
	require.NoError(t, locked(func(tx ClientTx) error {
		go func() { fenced <- t.pool.WithFence(t.ctx(), t.name, 1, increment) }()
		waits := func() bool { return len(t.db.Strings(t.Admitters)) > 0 }
		testlock.Eventually(t, func() bool { return len(fenced) > 0 || waits() }, "WithFence waits")
		require.Empty(t, fenced, "WithFence has not waited")
		return increment(tx)
	}))
	require.NoError(t, <-fenced)
	t.requireCount(2)
}

func (t txTest) seesCommitOfForeignHolder() {
	other, result := t.newPool(), make(chan error, 1)
	calls := []func() error{
		func() error { return t.call(increment) },
		func() error { return t.call(increment, t.RepeatableRead) },
		func() error { return t.pool.WithTxLocks(t.ctx(), t.withEarlier(0), increment) },
		func() error { return t.underTxLock(increment) },
	}
	for i, call := range calls {
		require.NoError(t, other.WithFence(t.ctx(), t.name, fencelock.Token(i+1), func(tx ClientTx) error {
			go func() { result <- call() }()
			waits := func() bool { return len(t.db.Strings(t.Admitters)) > 0 }
			testlock.Eventually(t, func() bool { return len(result) > 0 || waits() }, "the call waits")
			require.Empty(t, result, "call %d has not waited", i)
			return increment(tx)
		}))
		require.NoError(t, <-result)
	}
	t.requireCount(2 * len(calls))
}

// The job of the other backend reads in one transaction, and writes in another.
func (t txTest) besideAnotherBackend() {
	l, err := mem.New(mem.NewServer())
	locker := testlock.Open(t, l, err)
	var stale atomic.Int64
	fenced := func(pool TxPool) error {
		failure := fencelock.WithLock(t.ctx(), locker, t.name, func(ctx context.Context, token fencelock.Token) error {
			return readThenWrite(ctx, pool, t.name, token)
		})
		if errors.Is(failure, fencelock.ErrStale) {
			stale.Add(1)
			return nil
		}
		return failure
	}
	runs := 0
	for _, locked := range []func(TxPool) error{
		func(p TxPool) error { return p.WithTxLock(t.ctx(), t.name, increment) },
		func(p TxPool) error { return p.WithTxLocks(t.ctx(), t.withEarlier(0), increment) },
		func(p TxPool) error { return p.Transact(t.ctx(), afterTxLock(t.name, increment)) },
	} {
		runs += t.compete(func(i int, pool TxPool) func() error {
			if i == 0 {
				return func() error { return locked(pool) }
			}
			return func() error { return fenced(pool) }
		})
		t.requireCount(runs - int(stale.Load()))
	}
}

// No token is greater, so the holder of this one cannot be outdated.
func (t txTest) obeysFullFence() {
	require.NoError(t, t.pool.WithFence(t.ctx(), t.name, math.MaxInt64, nothing))
	require.Error(t, t.call(increment))
	require.Error(t, t.underTxLock(increment))
	t.requireCount(0)
}

func (t txTest) prunesUnusedFences() {
	old, admitted, recent := t.name+"old", t.name+"admitted", t.name+"recent"
	require.NoError(t, t.pool.WithTxLocks(t.ctx(), []string{old, admitted}, nothing))
	require.NoError(t, t.underTxLock(nothing))
	require.NoError(t, t.pool.WithFence(t.ctx(), admitted, 5, nothing))
	t.db.Exec(t.Age)
	require.NoError(t, t.pool.WithTxLock(t.ctx(), recent, nothing))
	const records = "SELECT name FROM fencelock_fences"
	require.Len(t, t.db.Strings(records), 4)

	pruned, err := t.pool.Prune(t.ctx())
	require.NoError(t, err)
	require.EqualValues(t, 3, pruned)
	kept := []string{"fencelock/" + admitted, "fencelock/" + recent}
	require.ElementsMatch(t, kept, t.db.Strings(records))
	require.ErrorIs(t, t.pool.WithFence(t.ctx(), admitted, 4, nothing), fencelock.ErrStale)
}
