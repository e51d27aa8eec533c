package semaphore

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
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

// overlappingCalls returns how many of 100 calls get ErrHeld. The others must time out.
func overlappingCalls(t *testing.T, s *Semaphore) int {
	var calls sync.WaitGroup
	var held atomic.Int32
	for range 100 {
		calls.Go(func() {
			if _, err := s.Acquire(t.Context(), "a", fencelock.Wait(200*time.Millisecond)); errors.Is(err, fencelock.ErrHeld) {
				held.Add(1)
			} else {
				assert.ErrorIs(t, err, context.DeadlineExceeded)
			}
		})
		time.Sleep(10 * time.Millisecond)
	}
	calls.Wait()
	return int(held.Load())
}

// The Locker itself refuses a slot that another goroutine has, asks for or releases.
func TestASilentServerIsNotReportedAsHeldToOverlappingCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := open(t, mem.NewServer())
		s := New(l, 20)
		running := takeAll(t, New(l, 6))
		l.Link().BlackHole()
		defer l.Link().Heal()
		for _, lock := range running[:3] {
			releaseUnused(t.Context(), lock)
		}
		require.Zero(t, overlappingCalls(t, s))
	})
}

func TestAFullSemaphoreIsReportedAsHeldToOverlappingCalls(t *testing.T) {
	for _, n := range []int{1, 20, 200} {
		for _, heldHere := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				server := mem.NewServer()
				l := open(t, server)
				holder := l
				if !heldHere {
					holder = open(t, server)
				}
				takeAll(t, New(holder, n))
				l.Link().Delay(20 * time.Millisecond)
				require.Equal(t, 100, overlappingCalls(t, New(l, n)), "%d slots, held here: %v", n, heldHere)
			})
		}
	}
}
