package lease

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/option"
)

func TestSessionsEndOnlyAfterTheWorkThatCloseHasLeftRunning(t *testing.T) {
	bubble(t, func(t *testing.T, s *server, l *Locker) {
		k := acquire(t, l, "a", option.CloseWaits)
		var ended atomic.Bool
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		err := l.CloseThen(ctx, func(ctx context.Context) error {
			ended.Store(ctx.Err() == nil && s.holder("a") == "")
			return nil
		})
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.True(t, isLost(k))

		time.Sleep(100 * ttl)
		require.NotEmpty(t, s.holder("a"))
		require.False(t, ended.Load())

		s.delay(ttl/10, ttl/10)
		require.ErrorIs(t, k.Release(t.Context()), fencelock.ErrLost)
		require.Empty(t, s.holder("a"), "the process may exit now")
		synctest.Wait()
		require.True(t, ended.Load())
		require.ErrorIs(t, k.Release(t.Context()), fencelock.ErrLost)
	})
}

func TestSessionsEndWithTheContextOfCloseIfNoWorkIsRunning(t *testing.T) {
	bubble(t, func(t *testing.T, s *server, l *Locker) {
		acquire(t, l, "a")
		s.on("undo", hang)
		ended := false
		ctx, cancel := context.WithTimeout(t.Context(), ttl/10)
		defer cancel()
		err := l.CloseThen(ctx, func(context.Context) error {
			ended = true
			return nil
		})
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.True(t, ended)
	})
}

// Close must not return between the loss and the clean-up that the loss begins.
func TestCloseWaitsForTheCleanUpOfALeaseThatExpiresUnderRunningWork(t *testing.T) {
	bubble(t, func(t *testing.T, s *server, l *Locker) {
		k := acquire(t, l, "a", option.CloseWaits)
		s.on("renew", hang)
		var undone atomic.Bool
		s.on("undo", func(context.Context, Request) error {
			time.Sleep(ttl / 10)
			undone.Store(true)
			return nil
		})
		require.NoError(t, l.Close(t.Context()))
		require.True(t, undone.Load())
		require.ErrorIs(t, k.Release(t.Context()), fencelock.ErrLost)
	})
}

func TestTheLocksOfRunningWorkAreReleasedInOneBatchAfterClose(t *testing.T) {
	withBatches(t, func(t *testing.T, s *server, l *Locker) {
		err := fencelock.WithLocks(t.Context(), l, cart, func(ctx context.Context, _ []fencelock.Token) error {
			require.ErrorIs(t, l.Close(ctx), errStillRunning)
			return nil
		})
		require.ErrorIs(t, err, fencelock.ErrLost)
		require.Equal(t, 1, s.count("release all"))
	})
}
