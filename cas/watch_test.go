package cas_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/cas"
	"github.com/fencelock/fencelock/internal/backoff"
	"github.com/fencelock/fencelock/internal/test/testlock"
)

// slowWatcher answers each Watch after a delay, with err or with changes.
type slowWatcher struct {
	cas.Store
	delay   time.Duration
	err     error
	changes chan struct{}
	calls   atomic.Int64
}

func (w *slowWatcher) Watch(ctx context.Context, _ string) (<-chan struct{}, error) {
	w.calls.Add(1)
	if err := backoff.Sleep(ctx, w.delay); err != nil {
		return nil, err
	}
	return w.changes, w.err
}

const never = 1000 * time.Hour

func TestWaiterPollsWhileItsWatchHangs(t *testing.T) {
	withKnownName(t, func(t *testing.T, s *server, _ *client, l *cas.Locker) {
		lock := testlock.Acquire(t, l, name)
		time.AfterFunc(5*time.Second, func() { _ = lock.Release(t.Context()) })
		w := &slowWatcher{Store: s, delay: never}
		testlock.Acquire(t, open(t, w), name, fencelock.Wait(10*time.Second))
		require.EqualValues(t, 1, w.calls.Load())
	})
}

func TestSlowWatchStillWakesItsWaiter(t *testing.T) {
	for _, releaseAfter := range []time.Duration{2 * time.Second, 7 * time.Second} {
		withKnownName(t, func(t *testing.T, s *server, _ *client, l *cas.Locker) {
			lock := testlock.Acquire(t, l, name)
			w := &slowWatcher{Store: s, delay: 5 * time.Second, changes: make(chan struct{}, 1)}
			time.AfterFunc(releaseAfter, func() {
				_ = lock.Release(t.Context())
				if releaseAfter > w.delay { // a watch misses what happens before it begins
					w.changes <- struct{}{}
				}
			})
			testlock.Acquire(t, open(t, w), name, fencelock.Wait(10*time.Second), fencelock.Backoff(never, never))
		})
	}
}

func TestWatchThatFailsSlowlyIsRepeatedWithAPause(t *testing.T) {
	withKnownName(t, func(t *testing.T, s *server, _ *client, l *cas.Locker) {
		testlock.Acquire(t, l, name)
		w := &slowWatcher{Store: s, delay: 300 * time.Millisecond, err: errBroken}
		_, err := open(t, w).Acquire(t.Context(), name, fencelock.Wait(time.Minute))
		require.ErrorIs(t, err, fencelock.ErrHeld)
		require.Greater(t, w.calls.Load(), int64(1))
		require.Less(t, w.calls.Load(), int64(60))
	})
}
