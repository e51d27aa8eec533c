package redis_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// The rule is that of docs/reference.md.
func TestACircuitBreakerCanTellHeldFromNoAnswer(t *testing.T) {
	t.Parallel()
	isFailure := func(err error) bool {
		require.Error(t, err)
		return !errors.Is(err, fencelock.ErrHeld) && !errors.Is(err, context.Canceled)
	}
	const wait = 300 * time.Millisecond
	s := testserver.StartRedis(t)
	p := testserver.NewProxy(t, s.Addr())
	l := open(t, dial(t, p.Addr()))
	acquire(t, open(t, dial(t, s.Addr())), "theirs")
	acquire(t, l, "ours")
	require.False(t, isFailure(testlock.FailToAcquire(t, l, "theirs", wait)))

	defer p.Heal()
	p.Freeze(testserver.Both)
	_, err := l.Acquire(long(t), "silent", fencelock.Wait(wait))
	require.ErrorIs(t, err, context.DeadlineExceeded)
	require.True(t, isFailure(err), err)

	ctx, cancel := context.WithCancel(long(t))
	time.AfterFunc(10*time.Millisecond, cancel)
	_, err = l.Acquire(ctx, "abandoned")
	require.False(t, isFailure(err), err)

	p.Cut()
	_, err = l.Acquire(long(t), "down", fencelock.Wait(wait))
	require.True(t, isFailure(err), err)

	ctx, cancel = context.WithTimeout(long(t), wait)
	defer cancel()
	_, err = l.Acquire(ctx, "ours")
	require.ErrorIs(t, err, fencelock.ErrHeld, "although the server is down")
	require.ErrorIs(t, err, context.DeadlineExceeded, "so ErrHeld must come first")
}

func TestAnExpiryPointsToAnExhaustedPool(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	client := dial(t, testserver.StartRedis(t).Addr(), poolOf(2))
	lock := acquire(t, open(t, client), "n", fencelock.TTL(3*time.Second))
	for range 2 {
		taken := client.Conn()
		t.Cleanup(func() { _ = taken.Close() })
		require.NoError(t, taken.Ping(long(t)).Err())
	}
	lost := testlock.Lost(t, lock, time.Minute)
	require.Equal(t, fencelock.Expired, lost.Reason)
	require.ErrorContains(t, lost, "the last renewal got no connection")
	require.NotErrorIs(t, lost, context.DeadlineExceeded)
}
