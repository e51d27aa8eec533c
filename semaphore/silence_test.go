package semaphore

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/mem"
)

func TestAcquireTriesAgainAfterAnUnansweredRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := open(t, mem.NewServer())
		l.Link().BlackHole()
		got := acquireAsync(t.Context(), New(l, 3))
		synctest.Wait()
		l.Link().Heal()
		require.NoError(t, (<-got).err)
	})
}

// The second attempt must not wait in the queue of a slot that is taken while another one is free.
func TestAcquireGoesOnToTheNextSlotAfterAnUnansweredRequest(t *testing.T) {
	for range 20 { // the order of the slots is random
		synctest.Test(t, func(t *testing.T) {
			server := mem.NewServer()
			_, err := New(open(t, server), 2).TryAcquire(t.Context(), "a")
			require.NoError(t, err)
			l := open(t, server)
			l.Link().BlackHole()
			got := acquireAsync(t.Context(), New(l, 2), fencelock.Wait(time.Minute))
			synctest.Wait()
			l.Link().Heal()
			require.NoError(t, (<-got).err)
		})
	}
}

func TestASilentServerIsNotReportedAsHeld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := open(t, mem.NewServer())
		l.Link().BlackHole()
		defer l.Link().Heal()
		for _, wait := range []time.Duration{0, 2 * time.Minute} {
			start := time.Now()
			_, err := New(l, 3).Acquire(t.Context(), "a", fencelock.Wait(wait))
			require.ErrorIs(t, err, context.DeadlineExceeded)
			require.NotErrorIs(t, err, fencelock.ErrHeld)
			require.GreaterOrEqual(t, time.Since(start), wait)
		}
	})
}
