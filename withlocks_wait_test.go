package fencelock_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/mem"
)

func TestFreeNamesDoNotTimeOutAfterOthersHaveUsedUpTheWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := mem.NewServer()
		locker := newLocker(server)
		locker.Link().Delay(30 * time.Millisecond)
		server.Steal("0", 900*time.Millisecond)
		require.NoError(t, fencelock.WithLocks(t.Context(), locker, numberedNames(20), nothing, fencelock.Wait(time.Second)))
	})
}

func TestWithLocksWaitsForNoHolderOnceItsTimeIsUsedUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, names, start := mem.NewServer(), numberedNames(10), time.Now()
		for i, name := range names {
			server.Steal(name, 950*time.Millisecond+time.Duration(i)*40*time.Millisecond)
		}
		locker := newLocker(server, fencelock.Backoff(time.Millisecond, time.Millisecond))
		err := fencelock.WithLocks(t.Context(), locker, names, nothing, fencelock.Wait(time.Second))
		require.ErrorIs(t, err, fencelock.ErrHeld)
		require.LessOrEqual(t, time.Since(start), 1100*time.Millisecond)
	})
}

func TestWithLocksTakesNoNameLaterThanASecondAfterItsWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, start := mem.NewServer(), time.Now()
		locker := newLocker(server)
		locker.Link().Delay(90 * time.Millisecond)
		var lastAnswer time.Time
		timed := slow{locker, func() { lastAnswer = time.Now() }}
		err := fencelock.WithLocks(t.Context(), timed, numberedNames(100), nothing, fencelock.Wait(200*time.Millisecond))
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.NotErrorIs(t, err, fencelock.ErrHeld)
		require.InDelta(t, 1.25, lastAnswer.Sub(start).Seconds(), 0.051, "Acquire may need 100 ms to return")
		require.NoError(t, locker.Close(t.Context()))
		require.Empty(t, server.Held())
	})
}

func TestAShortWaitGivesNoNameMoreThanItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, start := mem.NewServer(), time.Now()
		server.Steal("b", time.Hour)
		err := fencelock.WithLocks(t.Context(), newLocker(server), []string{"a", "b"}, nothing, fencelock.Wait(10*time.Millisecond))
		require.ErrorIs(t, err, fencelock.ErrHeld)
		require.Equal(t, 10*time.Millisecond, time.Since(start))
	})
}
