package pg_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
)

// The lock may have changed hands since the caller saw its token. After a restore, that token can
// also be ahead of the counter.
func TestBreakSparesAHolderWithAnotherToken(t *testing.T) {
	t.Parallel()
	pool := connect(t, database(t).URL())
	for style := range styles {
		l := locker(t, style, pool, fencelock.TTL(time.Hour))
		earlier := cycle(t, l, style)
		held := acquire(t, l, style)
		require.NoError(t, l.Break(long(t), style, earlier), style)
		require.Error(t, l.Break(long(t), style, 2*held.Token()), style)
		release(t, held)
	}
}

// A session that has joined the lock but has no token yet would otherwise get the broken one.
func TestBreakRetiresASharedToken(t *testing.T) {
	t.Parallel()
	l := locker(t, "advisory", connect(t, database(t).URL()), fencelock.TTL(time.Hour))
	held := acquire(t, l, "n", fencelock.Shared())
	require.NoError(t, l.Break(long(t), "n", held.Token()))
	lost(t, held, time.Minute)

	status, err := l.Status(long(t), "n")
	require.NoError(t, err)
	require.Greater(t, status.Token, held.Token())
}
