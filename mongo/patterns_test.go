package mongo

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/elect"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/semaphore"
)

func TestPatternsExcludeAnotherProcess(t *testing.T) {
	locks := migrated(t, shared(t))
	l, other := open(t, locks), open(t, locks)
	t.Run("WithLocks", func(t *testing.T) {
		names := []string{"a", "b"}
		require.NoError(t, fencelock.WithLocks(t.Context(), l, names, func(context.Context, []fencelock.Token) error {
			for _, name := range names {
				require.ErrorIs(t, testlock.FailToAcquire(t, other, name, pollPause), fencelock.ErrHeld)
			}
			return nil
		}))
	})
	t.Run("semaphore", func(t *testing.T) {
		ours, theirs := semaphore.New(l, 2), semaphore.New(other, 2)
		first := testlock.Acquire(t, ours, "slots")
		testlock.Acquire(t, theirs, "slots")
		_, err := theirs.TryAcquire(t.Context(), "slots")
		require.ErrorIs(t, err, fencelock.ErrHeld)
		testlock.Release(t, first)
		testlock.Acquire(t, theirs, "slots")
	})
	t.Run("elect", func(t *testing.T) {
		ctx, resign := context.WithCancel(testlock.Long(t))
		defer resign()
		var rival error
		elect.New(l, "leader").Run(ctx, func(context.Context, fencelock.Token) error {
			_, rival = other.TryAcquire(t.Context(), "leader")
			resign()
			return nil
		})
		require.ErrorIs(t, rival, fencelock.ErrHeld)
		testlock.Cycle(t, other, "leader")
	})
}
