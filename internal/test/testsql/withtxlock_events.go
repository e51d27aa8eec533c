package testsql

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

func (t txTest) reportsEvents() {
	var got []string
	var last fencelock.Event
	observe := fencelock.Observe(func(ctx context.Context, e fencelock.Event) {
		require.NoError(t, ctx.Err())
		got, last = append(got, fmt.Sprintf("%s %s", e.Kind, e.Name)), e
	})
	call := func(ctx context.Context, fn func(ClientTx) error) error {
		got = nil
		return t.pool.WithTxLocks(ctx, []string{"b", "a"}, fn, observe, fencelock.Wait(0))
	}
	all := []string{"acquire a", "acquire b", "release a", "release b"}

	for _, result := range []error{nil, errors.New("sold out")} {
		require.ErrorIs(t, call(t.ctx(), func(ClientTx) error {
			require.Equal(t, all[:2], got)
			return result
		}), result)
		require.Equal(t, all, got)
		require.NoError(t, last.Err, "the function's error is no failure of the lock")
	}
	require.Panics(t, func() { _ = call(t.ctx(), func(ClientTx) error { panic("bug") }) })
	require.Equal(t, all, got)

	err := t.newPool().WithTxLock(t.ctx(), "b", func(ClientTx) error { return call(t.ctx(), nothing) })
	require.ErrorIs(t, err, fencelock.ErrHeld)
	require.Equal(t, []string{"acquire b"}, got)
	require.ErrorIs(t, last.Err, fencelock.ErrHeld)
	require.False(t, last.Abandoned)

	ended, cancel := context.WithCancel(t.ctx())
	cancel()
	require.ErrorIs(t, call(ended, nothing), context.Canceled)
	require.Equal(t, []string{"acquire a"}, got)
	require.True(t, last.Abandoned)

	require.ErrorContains(t, t.call(nothing, fencelock.Observe(nil)), "Observe(nil)")
	distant, proxy := t.poolBehindProxy()
	broken := fencelock.Observe(func(context.Context, fencelock.Event) {
		proxy.Delay(testserver.ToServer, 200*time.Millisecond, 0) // the call must wait for its rollback
		panic("bug")
	})
	began, wait := time.Now(), fencelock.Wait(0)
	require.Panics(t, func() { _ = distant.WithTxLock(t.ctx(), t.name, increment, broken) })
	if time.Since(began) >= time.Second { // in a stall, the call gives its rollback up
		wait = fencelock.Wait(time.Minute)
	}
	require.NoError(t, t.call(increment, wait), "the observer's panic has freed the lock")
	t.requireCount(1)
}
