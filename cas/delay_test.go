package cas_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/cas"
	"github.com/fencelock/fencelock/internal/test/testlock"
)

func TestWaitThatEndsUndecidedSaysWhy(t *testing.T) {
	for why, store := range map[string]func() cas.Store{
		"the first use of a name": func() cas.Store { return newServer() },
		cas.ErrThrottled.Error():  func() cas.Store { return failing{cas.ErrThrottled} },
	} {
		synctest.Test(t, func(t *testing.T) {
			_, byWait := open(t, store()).Acquire(t.Context(), name, fencelock.Wait(time.Second))
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			_, byContext := open(t, store()).Acquire(ctx, name)
			for _, err := range []error{byWait, byContext} {
				require.ErrorContains(t, err, why)
				require.NotContains(t, err.Error(), "not answered")
				require.ErrorIs(t, err, context.DeadlineExceeded)
				require.NotErrorIs(t, err, fencelock.ErrHeld)
				if why == cas.ErrThrottled.Error() {
					require.ErrorIs(t, err, cas.ErrThrottled)
				}
			}
		})
	}
}

func TestConflictingCreateIsRepeatedWithAPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &client{Store: newServer()}
		var sent []int64
		for range 5 {
			c.nextPut(func(context.Context, put) (string, error) {
				sent = append(sent, time.Now().UnixNano())
				return "", cas.ErrConflict
			})
		}
		testlock.Try(t, open(t, c), name)
		require.IsIncreasing(t, sent)
	})
}

func TestThrottledRenewalIsRepeated(t *testing.T) {
	withKnownName(t, func(t *testing.T, _ *server, c *client, l *cas.Locker) {
		lock := testlock.Acquire(t, l, name)
		for range 3 {
			c.nextPut(failWith(cas.ErrThrottled))
		}
		time.Sleep(2 * ttl)
		require.NoError(t, lock.Err())

		for range 1000 {
			c.nextPut(failWith(cas.ErrThrottled))
		}
		time.Sleep(ttl)
		require.ErrorIs(t, lock.Err(), fencelock.ErrLost)
		time.Sleep(2 * ttl) // the clean-up gives up
	})
}

func TestThrottledReleaseIsReportedAndRepeated(t *testing.T) {
	withKnownName(t, func(t *testing.T, s *server, c *client, l *cas.Locker) {
		lock := testlock.Acquire(t, l, name)
		for range 3 {
			c.nextPut(failWith(cas.ErrThrottled))
		}
		require.ErrorIs(t, lock.Release(t.Context()), cas.ErrThrottled)
		require.NoError(t, l.Close(t.Context())) // waits for the clean-up
		require.Empty(t, s.held())
	})
}
