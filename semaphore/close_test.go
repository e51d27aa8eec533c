package semaphore

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/mem"
)

func TestCloseKeepsASlotUntilTheFunctionHasReturned(t *testing.T) {
	for how, takenFor := range map[string]time.Duration{"free": 0, "waited for": time.Second} {
		t.Run(how, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server := mem.NewServer()
				locker, other := open(t, server), New(open(t, server), 1)
				testlock.Release(t, testlock.Acquire(t, other, "a", fencelock.MinHold(takenFor)))
				result := make(chan error, 1)
				go func() {
					result <- fencelock.WithLock(t.Context(), New(locker, 1), "a",
						func(ctx context.Context, _ fencelock.Token) error {
							<-ctx.Done()
							time.Sleep(10 * time.Minute) // many TTLs
							return ctx.Err()
						})
				}()
				time.Sleep(time.Minute)

				closing, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
				defer cancel()
				closed := locker.Close(closing)
				_, tried := other.TryAcquire(t.Context(), "a")
				require.ErrorIs(t, <-result, fencelock.ErrLost)
				require.ErrorIs(t, tried, fencelock.ErrHeld)
				require.ErrorIs(t, closed, context.DeadlineExceeded)
				require.Empty(t, server.Held())
			})
		})
	}
}

func TestCloseWaitsNeitherForWaitersNorForABareAcquire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := mem.NewServer()
		locker := open(t, server)
		s := New(locker, 3)
		takeAll(t, s)
		const waiters = 10
		results := make(chan error, waiters)
		for range waiters {
			go func() { results <- fencelock.WithLock(t.Context(), s, "a", nothing) }()
		}
		time.Sleep(time.Minute)

		began := time.Now()
		require.NoError(t, locker.Close(t.Context()))
		require.Zero(t, time.Since(began))
		require.Empty(t, server.Held())
		for range waiters {
			err := <-results
			require.ErrorIs(t, err, fencelock.ErrClosed)
			require.NotErrorIs(t, err, context.Canceled)
		}
	})
}

func TestTheLossOfASlotDoesNotLookLikeAShutdown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := mem.NewServer()
		err := fencelock.WithLock(t.Context(), New(open(t, server), 1), "a",
			func(ctx context.Context, _ fencelock.Token) error {
				server.Expire(slot("a", 0))
				<-ctx.Done()
				return ctx.Err()
			})
		require.ErrorIs(t, err, fencelock.ErrLost)
		require.NotErrorIs(t, err, context.Canceled)
	})
}
