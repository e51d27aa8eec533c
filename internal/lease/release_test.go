package lease

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
)

func TestReleaseIsFinal(t *testing.T) {
	bubble(t, func(t *testing.T, s *server, l *Locker) {
		k := acquire(t, l, "a")
		free(t, k)
		free(t, k)
		require.Equal(t, 1, s.count("release"))
		require.False(t, isLost(k), "a release is no loss")
		var lost *fencelock.LostError
		require.ErrorAs(t, k.Err(), &lost)
		require.Equal(t, fencelock.Released, lost.Reason)
		require.Zero(t, k.Valid())
	})
}

func TestALateReleaseLeavesTheNextHolderAlone(t *testing.T) {
	bubble(t, func(t *testing.T, s *server, l *Locker) {
		k := acquire(t, l, "a")
		s.mu.Lock()
		s.held["a"] = record{"somebody else", 99, time.Now().Add(ttl)}
		s.mu.Unlock()
		require.ErrorIs(t, k.Release(t.Context()), fencelock.ErrLost)
		require.ErrorIs(t, k.Release(t.Context()), fencelock.ErrLost)
		require.Equal(t, "somebody else", s.holder("a"))
	})
}

// A process that shuts down cancels its contexts first, and may exit as soon as Release has returned.
func TestReleaseWithAnEndedContextIsSentBeforeItReturns(t *testing.T) {
	bubble(t, func(t *testing.T, s *server, l *Locker) {
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		k := acquire(t, l, "a")
		s.delay(5*time.Millisecond, 10*time.Millisecond)
		require.NoError(t, k.Release(ended))
		require.Empty(t, s.holder("a"))

		k = acquire(t, l, "a")
		s.on("release", hang)
		start := time.Now()
		require.ErrorIs(t, k.Release(ended), context.Canceled)
		require.Less(t, time.Since(start), 100*time.Millisecond)
		s.on("release", nil)
		free(t, k) // waits for the release that goes on in the background
		require.Empty(t, s.holder("a"))
	})
}

func TestReleaseGoesOnInTheBackground(t *testing.T) {
	bubble(t, func(t *testing.T, s *server, l *Locker) {
		// The ctx of Release ends before the server answers.
		k := acquire(t, l, "a")
		s.on("release", hang)
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		start := time.Now()
		require.ErrorIs(t, k.Release(ctx), context.DeadlineExceeded)
		require.Equal(t, 50*time.Millisecond, time.Since(start))
		s.on("release", nil)
		free(t, k)
		require.Empty(t, s.holder("a"))

		// The server is broken for a while.
		k = acquire(t, l, "a")
		s.on("release", func(context.Context, Request) error { return errBroken })
		require.EqualError(t, k.Release(t.Context()), `fencelock: release "a": broken`)
		s.on("release", nil)
		free(t, k)

		// The server never recovers.
		k = acquire(t, l, "a")
		s.on("release", func(context.Context, Request) error { return errBroken })
		require.ErrorIs(t, k.Release(t.Context()), errBroken)
		start = time.Now()
		require.ErrorIs(t, k.Release(t.Context()), errBroken)
		require.LessOrEqual(t, time.Since(start), time.Second, "bounded")
		n := s.count("release")
		time.Sleep(10 * time.Second)
		require.Equal(t, n, s.count("release"))
	})
}

type sharingSession struct{ *server }

func (sharingSession) SharesSession() {}

// Other locks keep the session alive, and with it everything that was not removed.
func TestWhatASharedSessionKeepsIsRemovedAfterTheTTL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer()
		l := newLocker(t, sharingSession{s})
		k := acquire(t, l, "a")
		broken := func(context.Context, Request) error { return errBroken }
		s.on("release", broken)
		s.on("undo", broken)
		require.ErrorIs(t, k.Release(t.Context()), errBroken)
		s.on("try", hang)
		_, err := l.Acquire(t.Context(), "b", fencelock.Wait(time.Millisecond))
		require.ErrorIs(t, err, context.DeadlineExceeded)

		time.Sleep(10 * ttl)
		releases, undos := s.count("release"), s.count("undo")
		s.on("release", nil)
		s.on("undo", nil)
		time.Sleep(10 * ttl)
		require.Equal(t, releases+1, s.count("release"))
		require.Equal(t, undos+1, s.count("undo"))
	})
}

func TestAnAcquireWaitsForTheReleaseBeforeIt(t *testing.T) {
	bubble(t, func(t *testing.T, s *server, l *Locker) {
		k := acquire(t, l, "a")
		s.on("release", func(context.Context, Request) error { time.Sleep(10 * time.Millisecond); return nil })
		go k.Release(context.Background())
		synctest.Wait()
		_, err := l.TryAcquire(t.Context(), "a")
		require.ErrorIs(t, err, fencelock.ErrHeld)
		next := acquire(t, l, "a")
		require.Equal(t, 2, s.count("try"), "not refused because of our own old lease")
		free(t, next)
	})
}

func TestNoTokensAreIssuedAfterTheReleaseWasSent(t *testing.T) {
	bubble(t, func(t *testing.T, s *server, l *Locker) {
		k := acquire(t, l, "a")
		s.on("release", func(context.Context, Request) error { return errBroken })
		require.Error(t, k.Release(t.Context()))
		s.on("release", nil)
		next := acquire(t, l, "a")
		require.Greater(t, next.Token(), k.Token()+1000, "a token of a new lease")
		free(t, next)
	})
}

func TestCloseEndsEverything(t *testing.T) {
	bubble(t, func(t *testing.T, s *server, l *Locker) {
		held := acquire(t, l, "held")
		behind := acquireAsync(t.Context(), l, "held")
		other := newLocker(t, s)
		foreign := acquire(t, other, "foreign")
		waiting := acquireAsync(t.Context(), l, "foreign")
		s.on("try", func(ctx context.Context, r Request) error {
			if r.Key == "hangs" {
				return hang(ctx, r)
			}
			return nil
		})
		hanging := acquireAsync(t.Context(), l, "hangs")
		synctest.Wait()

		s.on("undo", func(context.Context, Request) error { time.Sleep(time.Second / 10); return nil })
		start := time.Now()
		short, cancel := context.WithTimeout(t.Context(), time.Second/20)
		defer cancel()
		require.ErrorIs(t, l.Close(short), context.DeadlineExceeded)
		for _, w := range []<-chan result{behind, waiting, hanging} {
			require.ErrorIs(t, (<-w).err, fencelock.ErrClosed)
		}
		require.Equal(t, time.Second/20, time.Since(start))
		require.NoError(t, l.Close(t.Context()))
		require.Equal(t, time.Second/10, time.Since(start), "it waits for the clean-up")
		require.NoError(t, l.Close(t.Context()))

		require.True(t, isLost(held))
		var lost *fencelock.LostError
		require.ErrorAs(t, held.Release(t.Context()), &lost)
		require.Equal(t, fencelock.Closed, lost.Reason)
		require.Empty(t, s.holder("held"))
		require.NotEmpty(t, s.holder("foreign"))
		_, err := l.Acquire(t.Context(), "a")
		require.ErrorIs(t, err, fencelock.ErrClosed)
		require.Positive(t, s.count("idle"))
		free(t, foreign)
	})
}

func TestACloseThatWasCutShortStopsTheDriverLater(t *testing.T) {
	bubble(t, func(t *testing.T, s *server, l *Locker) {
		s.on("undo", func(context.Context, Request) error { time.Sleep(10 * time.Millisecond); return nil })
		acquire(t, l, "a")
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		require.ErrorIs(t, l.Close(ctx), context.DeadlineExceeded)
		time.Sleep(time.Second)
		require.Equal(t, 1, s.count("idle"))
	})
}

func TestAnIdleLockerIsStoppedWithinATTL(t *testing.T) {
	bubble(t, func(t *testing.T, s *server, l *Locker) {
		for round := range 3 {
			k := acquire(t, l, "a")
			time.Sleep(3 * ttl)
			require.Equal(t, round, s.count("idle"), "not while something is held")
			free(t, k)
			for range 10 {
				free(t, acquire(t, l, "a"))
			}
			time.Sleep(ttl)
			require.Equal(t, round+1, s.count("idle"))
			time.Sleep(5 * ttl)
			require.Equal(t, round+1, s.count("idle"))
		}
	})
}

func TestWithLock(t *testing.T) {
	bubble(t, func(t *testing.T, s *server, l *Locker) {
		ctx, cancel := context.WithCancel(t.Context())
		err := fencelock.WithLock(ctx, l, "a", func(ctx context.Context, tok fencelock.Token) error {
			require.Positive(t, tok)
			cancel()
			<-ctx.Done()
			require.NotErrorIs(t, context.Cause(ctx), fencelock.ErrLost)
			return errBroken
		})
		require.Equal(t, errBroken, err, "fn's error as it is")
		require.Empty(t, s.holder("a"), "released although ctx had ended")

		s.on("renew", hang)
		err = fencelock.WithLock(t.Context(), l, "a", func(ctx context.Context, _ fencelock.Token) error {
			<-ctx.Done()
			require.ErrorIs(t, context.Cause(ctx), fencelock.ErrLost)
			return nil
		})
		require.ErrorIs(t, err, fencelock.ErrLost, "a loss is never a nil error")

		require.PanicsWithValue(t, "x", func() {
			_ = fencelock.WithLock(t.Context(), l, "p", func(context.Context, fencelock.Token) error { panic("x") })
		})
		require.Empty(t, s.holder("p"))

		require.Error(t, fencelock.WithLock(t.Context(), l, "a", nil))
		require.Error(t, fencelock.WithLock(t.Context(), nil, "a", func(context.Context, fencelock.Token) error { return nil }))
	})
}

func TestARequestIsNotRepeatedAfterAFinalError(t *testing.T) {
	bubble(t, func(t *testing.T, s *server, l *Locker) {
		k := acquire(t, l, "a")
		s.on("release", func(context.Context, Request) error { return Final(errBroken) })
		for range 2 {
			require.EqualError(t, k.Release(t.Context()), `fencelock: release "a": broken`)
		}
		require.Equal(t, 1, s.count("release"))

		s.on("try", func(context.Context, Request) error { return errBroken })
		s.on("undo", func(context.Context, Request) error { return Final(errBroken) })
		_, err := l.TryAcquire(t.Context(), "b")
		require.ErrorIs(t, err, errBroken)
		start := time.Now()
		require.NoError(t, l.Close(t.Context()))
		require.Zero(t, time.Since(start))
		require.Equal(t, 1, s.count("undo"))
	})
}

func TestASecondReleaseObeysItsContext(t *testing.T) {
	bubble(t, func(t *testing.T, s *server, l *Locker) {
		k := acquire(t, l, "a")
		s.on("release", takes(ttl/4))
		first := make(chan error, 1)
		go func() { first <- k.Release(t.Context()) }()
		synctest.Wait()

		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		require.ErrorIs(t, k.Release(ctx), context.DeadlineExceeded)
		require.NoError(t, <-first)
	})
}

// A session that lives long would otherwise keep every lease in memory.
func TestAReleasedLeaseStopsWatchingItsSession(t *testing.T) {
	bubble(t, func(t *testing.T, s *server, l *Locker) {
		s.life = t.Context()
		k := acquire(t, l, "a").(*lock)
		free(t, k)
		require.False(t, k.lease.unwatch(), "the callback was still registered")
	})
}

func TestARepeatedReleaseReportsALoss(t *testing.T) {
	bubble(t, func(t *testing.T, s *server, l *Locker) {
		k := acquire(t, l, "a")
		s.on("release", func(context.Context, Request) error {
			if s.count("release") == 1 {
				return errBroken
			}
			return &fencelock.LostError{Reason: fencelock.Taken}
		})
		require.ErrorIs(t, k.Release(t.Context()), errBroken)
		require.ErrorIs(t, k.Release(t.Context()), fencelock.ErrLost)
	})
}

func TestAnUnansweredReleaseEndsEvenWithoutADeadline(t *testing.T) {
	bubble(t, func(t *testing.T, s *server, l *Locker) {
		k := acquire(t, l, "a")
		s.on("release", hang)
		start := time.Now()
		require.ErrorIs(t, k.Release(t.Context()), context.DeadlineExceeded)
		require.Equal(t, CallTimeout(ttl), time.Since(start))
	})
}
