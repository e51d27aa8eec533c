package sqlkit

import (
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/backoff"
	"github.com/fencelock/fencelock/internal/option"
)

// newTxWait returns a call for one name, on a pool of its own.
func newTxWait(attempt func(context.Context, TxAttempt) error) TxWait {
	return TxWait{
		Function: "WithTxLock", Names: TxNames{"a"}, Attempt: attempt,
		Turns: NewTxTurns(new(int), 0, "locks", ""),
	}
}

func limitWait(c *TxWait, wait time.Duration) {
	c.Options.Wait = wait
	c.Options.Give(option.Wait)
}

// occupyTurns lets other calls have all turns for a purpose, until the test ends.
func occupyTurns(t *testing.T, c TxWait, p purpose) (last TurnSet) {
	for range turnsPerKey {
		taken, err := c.Turns.await(t.Context(), c.Names, p)
		require.NoError(t, err)
		t.Cleanup(taken.Leave)
		last = taken
	}
	return last
}

func forbidAttempts(t *testing.T) func(context.Context, TxAttempt) error {
	return func(context.Context, TxAttempt) error {
		t.Error("the call has begun a transaction")
		return nil
	}
}

// A caller may take ErrHeld as a sign that somebody else does its job.
func TestATxWaitWhoseContextHasEndedReportsOnlyThat(t *testing.T) {
	c := newTxWait(forbidAttempts(t))
	occupyTurns(t, c, toWait).Admitted()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	err := c.Run(ctx)
	require.ErrorIs(t, err, context.Canceled)
	require.NotErrorIs(t, err, fencelock.ErrHeld)
}

func TestATxWaitThatGetsNoTurnBeginsNoTransaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTxWait(forbidAttempts(t))
		occupyTurns(t, c, toWait)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.ErrorIs(t, c.Run(ctx), context.DeadlineExceeded)
	})
}

func TestATxWaitThatGetsNoTurnDoesNotPollALease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTxWait(func(context.Context, TxAttempt) error {
			return &Refusal{Obstacle: Leased, Held: "a"}
		})
		c.Queue = func(context.Context, string) (bool, error) {
			t.Error("the call has polled")
			return true, nil
		}
		occupyTurns(t, c, toPoll)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		err := c.Run(ctx)
		require.ErrorIs(t, err, fencelock.ErrHeld)
		require.ErrorIs(t, err, context.DeadlineExceeded)
	})
}

func TestATxWaitStopsPollingWhenItsContextEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		c := newTxWait(func(context.Context, TxAttempt) error {
			return &Refusal{Obstacle: Leased, Held: "a"}
		})
		c.Queue = func(context.Context, string) (bool, error) {
			require.NoError(t, ctx.Err(), "the call has polled again")
			cancel()
			return true, nil
		}
		require.ErrorIs(t, c.Run(ctx), context.Canceled)
	})
}

func TestALockThatComesAfterTheWaitDoesNotStartTheFunction(t *testing.T) {
	const limit = time.Second
	lateGrant := func(_ context.Context, a TxAttempt) error {
		time.Sleep(2 * limit)
		return a.EndWait() // nil would start the function
	}
	t.Run("context", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), limit)
			defer cancel()
			require.ErrorIs(t, newTxWait(lateGrant).Run(ctx), context.DeadlineExceeded)
		})
	})
	t.Run("Wait", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c := newTxWait(lateGrant)
			limitWait(&c, limit)
			require.ErrorIs(t, c.Run(t.Context()), context.DeadlineExceeded)
		})
	})
}

func TestATryDoesNotStandBehindThoseWhoWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTxWait(func(_ context.Context, a TxAttempt) error { return a.EndWait() })
		limitWait(&c, 0)
		occupyTurns(t, c, toWait)
		require.NoError(t, c.Run(t.Context()))
	})
}

func TestARefusalNamesACauseOnlyIfItHasOne(t *testing.T) {
	require.EqualError(t, &Refusal{Obstacle: Locked}, string(Locked))
	require.EqualError(t, &Refusal{Obstacle: Blocked, Cause: io.EOF}, string(Blocked)+": EOF")
}

// Otherwise the function would start with a context that is cancelled a moment later.
func TestAWaitIsOverOnceItsTimerHasFired(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		fired := make(chan struct{})
		w := &waiter{onLocked: func() {}, expiry: time.AfterFunc(time.Second, func() {
			close(fired)
			time.AfterFunc(time.Second, cancel) // as if the timer's goroutine were slow
		})}
		<-fired
		require.ErrorIs(t, w.newAttempt(ctx, nil, false).EndWait(), context.Canceled)
	})
}

// A statement that outlasts the call has to be cancelled, which costs the connection.
func TestAWaitInTheServerEndsWithTheRestOfWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const wait, spent = 10 * time.Second, 3 * time.Second
		began := time.Now()
		attempts := 0
		c := newTxWait(func(ctx context.Context, a TxAttempt) error {
			if attempts++; attempts == 1 {
				require.NoError(t, backoff.Sleep(ctx, spent))
				return &Refusal{Obstacle: Locked, Held: "a"}
			}
			require.False(t, a.Try)
			require.Equal(t, wait-time.Since(began), a.Limit)
			return a.EndWait()
		})
		limitWait(&c, wait)
		require.NoError(t, c.Run(t.Context()))
		require.Equal(t, 2, attempts)
	})
}
