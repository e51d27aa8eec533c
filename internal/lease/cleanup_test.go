package lease

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
)

func TestTheLastWaiterWaitsBrieflyForItsCleanUp(t *testing.T) {
	const patience = 10 * time.Millisecond
	for name, c := range map[string]struct {
		queued     bool
		undo, want time.Duration
	}{
		"FirstAttempt":        {false, 5 * time.Millisecond, 5 * time.Millisecond},
		"Queued":              {true, 5 * time.Millisecond, 5 * time.Millisecond},
		"FirstAttemptFarAway": {false, 300 * time.Millisecond, 40 * time.Millisecond},
		"QueuedFarAway":       {true, 300 * time.Millisecond, 40 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newServer()
				l := newLocker(t, queueing{s})
				if c.queued {
					acquire(t, newLocker(t, s), "a")
				} else {
					s.on("try", hang)
				}
				s.on("undo", func(ctx context.Context, _ Request) error { return travel(ctx, c.undo) })

				start := time.Now()
				_, err := l.Acquire(t.Context(), "a", fencelock.Wait(patience))
				require.Error(t, err)
				require.Equal(t, patience+c.want, time.Since(start))
			})
		})
	}
}

func TestAWaiterThatIsNotTheLastReturnsAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer()
		l := newLocker(t, queueing{s})
		held := acquire(t, newLocker(t, s), "a")
		other := acquireAsync(t.Context(), l, "a")
		synctest.Wait()
		start := time.Now()
		_, err := l.Acquire(t.Context(), "a", fencelock.Wait(time.Millisecond))
		require.ErrorIs(t, err, fencelock.ErrHeld)
		require.Equal(t, time.Millisecond, time.Since(start))
		free(t, held)
		require.NoError(t, (<-other).err)
	})
}
