package lease

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
)

// inOrder returns a fault that applies each of faults to one request, and the last to all later
// ones. The requests must not overlap.
func inOrder(faults ...fault) fault {
	return func(ctx context.Context, r Request) error {
		next := faults[0]
		if len(faults) > 1 {
			faults = faults[1:]
		}
		return next(ctx, r)
	}
}

func failsWith(err error) fault {
	return func(context.Context, Request) error { return err }
}

func TestErrRegressedGoesOnlyToTheWaiterWhoseOptionsWereUsed(t *testing.T) {
	bubble(t, func(t *testing.T, s *server, l *Locker) {
		holder := acquire(t, l, "a")
		s.on("try", inOrder(failsWith(fencelock.ErrRegressed), takes(0)))
		demanding := acquireAsync(t.Context(), l, "a", fencelock.MinToken(1<<40))
		synctest.Wait()
		modest := acquireAsync(t.Context(), l, "a")
		synctest.Wait()
		free(t, holder)
		require.ErrorIs(t, (<-demanding).err, fencelock.ErrRegressed)
		require.NoError(t, (<-modest).err)
	})
}

// A refusal has a zero Grant.Since, which must not look like a suspension.
func TestARefusalIsNeverConfirmed(t *testing.T) {
	bubble(t, func(t *testing.T, s *server, l *Locker) {
		l.clockJump = func(_, _ time.Time) time.Duration { return time.Hour }
		s.on("try", failsWith(fencelock.ErrHeld))
		_, err := l.TryAcquire(t.Context(), "a")
		require.ErrorIs(t, err, fencelock.ErrHeld)
		require.Zero(t, s.count("renew"))
	})
}

func TestALossDuringAnAttemptNamesItsCauseButIsNotErrLost(t *testing.T) {
	for want, loss := range map[string]*fencelock.LostError{
		errGrantExpired.Error(): {Reason: fencelock.Expired},
		errBroken.Error():       {Reason: fencelock.SessionGone, Cause: errBroken},
	} {
		bubble(t, func(t *testing.T, s *server, l *Locker) {
			s.on("try", failsWith(loss))
			_, err := l.TryAcquire(t.Context(), "a")
			require.ErrorContains(t, err, want)
			require.NotErrorIs(t, err, fencelock.ErrLost)
		})
	}
}

func TestAWaitThatEndsReportsADelayOnlyIfThatWasTheLastAnswer(t *testing.T) {
	delayed := failsWith(Temporary(Delay{Cause: errBroken}))
	bubble(t, func(t *testing.T, s *server, l *Locker) {
		s.on("try", inOrder(delayed, hang))
		_, err := l.Acquire(t.Context(), "a", fencelock.Wait(ttl))
		require.ErrorIs(t, err, errBroken)

		s.on("try", inOrder(delayed, failsWith(Temporary(errNoAnswer)), hang))
		_, err = l.Acquire(t.Context(), "a", fencelock.Wait(ttl))
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.NotErrorIs(t, err, errBroken)
	})
}

// The latency decides how long renewals may take, and whether there is time for a batch.
func TestNeitherAQueueNorAFailureCountsAsLatency(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer()
		l, holder := newLocker(t, queueing{s}), acquire(t, newLocker(t, s), "a")
		waiter := acquireAsync(t.Context(), l, "a")
		time.Sleep(ttl / 2)
		free(t, holder)
		got := <-waiter
		require.NoError(t, got.err)
		free(t, got.k)
		require.Zero(t, l.latency)

		s.on("try", hang)
		_, err := l.TryAcquire(t.Context(), "a")
		require.ErrorIs(t, err, errNoAnswer)
		require.Zero(t, l.latency)
	})
}

func TestADriverCanReportADelayWhenTheWaitEnds(t *testing.T) {
	bubble(t, func(t *testing.T, s *server, l *Locker) {
		s.on("try", func(ctx context.Context, _ Request) error {
			<-ctx.Done()
			return Delay{Cause: errBroken}
		})
		_, err := l.Acquire(t.Context(), "a", fencelock.Wait(ttl))
		require.ErrorIs(t, err, errBroken)
	})
}

func TestACancelledTryAcquireMakesNoSecondAttempt(t *testing.T) {
	bubble(t, func(t *testing.T, s *server, l *Locker) {
		s.on("try", hang)
		ctx, cancel := context.WithTimeout(t.Context(), ttl)
		defer cancel()
		_, err := l.TryAcquire(ctx, "a")
		require.ErrorIs(t, err, context.DeadlineExceeded)
		synctest.Wait()
		require.Equal(t, 1, s.count("try"))
	})
}
