package testsql

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/sqlkit"
	"github.com/fencelock/fencelock/internal/test/testlock"
)

// This file tests TxLock on a name that a Locker has, or has had.

func (t txTest) txLockRefusesLease() {
	lock := testlock.Acquire(t, t.newPool().NewLease(), t.name)
	err := t.pool.Transact(t.ctx(), afterTxLock(t.name, increment))
	require.ErrorIs(t, err, sqlkit.ErrLeased)
	require.NotErrorIs(t, err, fencelock.ErrHeld, "after ErrHeld, callers go on with the transaction")
	require.NoError(t, t.pool.WithFence(t.ctx(), t.name, lock.Token(), increment), "the holder keeps working")
	testlock.Release(t, lock)
	require.NoError(t, t.pool.Transact(t.ctx(), afterTxLock(t.name, increment)))
	t.requireCount(2)
}

func (t txTest) txLockShutsOutFormerHolder() {
	for i, locker := range t.lockers() {
		name := fmt.Sprint(t.name, i)
		require.NoError(t, t.pool.Transact(t.ctx(), afterTxLock(name, nothing)))
		require.Len(t, t.db.Strings(admittedNames), i, "only a Locker's name gets a token")
		t.db.Exec("UPDATE fencelock_locks SET token = token + 3600000000") // ahead of the clock

		paused := testlock.Acquire(t, locker, name).Token()
		require.NoError(t, locker.Break(t.ctx(), name, paused))
		require.NoError(t, t.pool.Transact(t.ctx(), afterTxLock(name, increment)))
		require.ErrorIs(t, t.pool.WithFence(t.ctx(), name, paused, increment), fencelock.ErrStale)
		next := testlock.Cycle(t, t.lockers()[i], name)
		require.NoError(t, t.pool.WithFence(t.ctx(), name, next, increment))
	}
	t.requireCount(4)
}

// A job under a lease reads in one transaction, and writes in another.
func (t txTest) txLockBesideLeases() {
	var refused atomic.Int64
	runs := t.compete(func(i int, pool TxPool) func() error {
		if i%2 == 0 {
			return func() error {
				err := pool.Transact(t.ctx(), afterTxLock(t.name, increment))
				if errors.Is(err, sqlkit.ErrLeased) {
					refused.Add(1)
					return nil
				}
				return err
			}
		}
		locker := pool.NewLease()
		return func() error {
			return fencelock.WithLock(t.ctx(), locker, t.name, func(ctx context.Context, token fencelock.Token) error {
				return readThenWrite(ctx, pool, t.name, token)
			})
		}
	})
	t.requireCount(runs - int(refused.Load()))
}

// readThenWrite is [increment] in two fenced transactions.
func readThenWrite(ctx context.Context, pool TxPool, name string, token fencelock.Token) error {
	var n int
	read := func(tx ClientTx) (err error) { n, err = tx.Int(readCounter); return err }
	if err := pool.WithFence(ctx, name, token, read); err != nil {
		return err
	}
	return pool.WithFence(ctx, name, token, func(tx ClientTx) error {
		return tx.Exec(fmt.Sprint("UPDATE counter SET n = ", n+1))
	})
}
