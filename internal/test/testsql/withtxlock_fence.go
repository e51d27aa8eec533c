package testsql

import (
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
)

// This file tests WithTxLock beside jobs whose lock is on another backend, with counted tokens.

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

func (t txTest) excludesFirstFence() {
	fenced := make(chan error, 1)
	require.NoError(t, t.call(func(tx ClientTx) error {
		go func() { fenced <- t.pool.WithFence(t.ctx(), t.name, 1, increment) }()
		waits := func() bool { return len(t.db.Strings(t.Admitters)) > 0 }
		testlock.Eventually(t, waits, "WithFence waits")
		return increment(tx)
	}))
	require.NoError(t, <-fenced)
	t.requireCount(2)
}
