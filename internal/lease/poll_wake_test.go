package lease

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
)

// subscribing is a Waker that counts its open subscriptions. Only the test sends wake-ups.
type subscribing struct {
	*server
	wake chan struct{}
	open atomic.Int32
}

func (s *subscribing) Wake(ctx context.Context, key string) (<-chan struct{}, error) {
	s.open.Add(1)
	context.AfterFunc(ctx, func() { s.open.Add(-1) })
	if err := s.begin(ctx, "wake", Request{Key: key}); err != nil {
		return nil, err
	}
	return s.wake, nil
}

func withSubscriptions(t *testing.T, f func(t *testing.T, s *subscribing, l *Locker)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := &subscribing{server: newServer(), wake: make(chan struct{}, 1)}
		s.on("try", failsWith(fencelock.ErrHeld))
		f(t, s, newLocker(t, s))
	})
}

func TestAFailedSubscriptionIsEndedAndFollowedByAPause(t *testing.T) {
	withSubscriptions(t, func(t *testing.T, s *subscribing, l *Locker) {
		s.on("wake", inOrder(breaks, hang)) // a loop without a pause stops at its second round
		acquireAsync(t.Context(), l, "a", fencelock.Backoff(time.Hour, time.Hour))
		synctest.Wait()
		require.Equal(t, 1, s.count("wake"))
		require.Zero(t, s.open.Load())
	})
}

func TestASubscriberPollsRarelyUntilItIsWoken(t *testing.T) {
	const century = 100 * 365 * 24 * time.Hour // so that the jitter cannot make it a short pause
	withSubscriptions(t, func(t *testing.T, s *subscribing, l *Locker) {
		acquireAsync(t.Context(), l, "a", fencelock.Backoff(time.Millisecond, century))
		time.Sleep(10 * time.Millisecond)
		require.Equal(t, 2, s.count("try"), "one before it subscribed, and one after")

		for range 2 { // each wake-up starts the backoff again
			before := s.count("try")
			s.wake <- struct{}{}
			time.Sleep(10 * time.Millisecond)
			require.GreaterOrEqual(t, s.count("try")-before, 4)
			time.Sleep(time.Hour)
		}
	})
}
