package lease

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
)

// sharing is a server on which nobody asks for the exclusive lock, so all attempts share token 7.
type sharing struct{ *server }

func (sharing) CanShare() error { return nil }

// withOwnKey gives each shared attempt its own key, so that the fake server grants them all.
func withOwnKey(r Request) Request {
	if r.Shared {
		r.Key += " " + r.Attempt
	}
	return r
}

func (s sharing) Try(ctx context.Context, r Request) (Grant, error) {
	g, err := s.server.Try(ctx, withOwnKey(r))
	g.First, g.Last = 7, 7
	return g, err
}

func (s sharing) Renew(ctx context.Context, rs []Request, gs []Grant, errs []error) {
	for i, r := range rs {
		rs[i] = withOwnKey(r)
	}
	s.server.Renew(ctx, rs, gs, errs)
}

func (s sharing) Release(ctx context.Context, r Request, g Grant) error {
	return s.server.Release(ctx, withOwnKey(r), g)
}
func (s sharing) Undo(ctx context.Context, r Request) error { return s.server.Undo(ctx, withOwnKey(r)) }

func TestSharedLocksLiveSideBySide(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer()
		l := newLocker(t, sharing{s})
		a, b, c := acquire(t, l, "a", fencelock.Shared()), acquire(t, l, "a", fencelock.Shared()), acquire(t, l, "a", fencelock.Shared())
		time.Sleep(3 * ttl)
		for _, k := range []fencelock.Lock{a, b, c} {
			require.NoError(t, k.Err())
			require.Equal(t, fencelock.Token(7), k.Token())
		}
		free(t, a)
		l.mu.Lock()
		l.loseLocked(b.(*lock).lease, fencelock.LostError{Reason: fencelock.SessionGone})
		l.mu.Unlock()
		require.True(t, isLost(b))
		require.False(t, isLost(c))

		// A token that is equal to MinToken is good enough, but only if it is shared.
		free(t, acquire(t, l, "a", fencelock.Shared(), fencelock.MinToken(7)))
		_, err := l.Acquire(t.Context(), "a", fencelock.MinToken(7), fencelock.Wait(ttl/10))
		require.Error(t, err)

		require.NoError(t, l.Close(t.Context()))
		require.True(t, isLost(c))
		s.mu.Lock()
		defer s.mu.Unlock()
		require.Empty(t, s.held)
	})
}

func TestSharedIsRefusedBeforeAnythingIsSent(t *testing.T) {
	bubble(t, func(t *testing.T, s *server, l *Locker) {
		_, err := l.Acquire(t.Context(), "a", fencelock.Shared())
		require.ErrorIs(t, err, errors.ErrUnsupported)
		require.EqualError(t, err, `fencelock: acquire "a": option Shared: this backend has no shared locks`)
		require.Zero(t, s.count("try"))
	})
}

func TestASharedLockAsksForOneToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, tokens := newServer(), 0
		s.on("try", func(_ context.Context, r Request) error { tokens = r.Tokens; return nil })
		acquire(t, newLocker(t, sharing{s}), "a", fencelock.Shared())
		require.Equal(t, 1, tokens)
	})
}

func TestASharedTokenBelowMinTokenIsNotUsed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer()
		s.on("try", inOrder(takes(0), breaks))
		l := newLocker(t, sharing{s})
		_, err := l.Acquire(t.Context(), "a", fencelock.Shared(), fencelock.MinToken(8))
		require.ErrorIs(t, err, errBroken)
	})
}

func TestSharedHidesNoBadOption(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLocker(t, sharing{newServer()})
		_, err := l.Acquire(t.Context(), "a", fencelock.Shared(), fencelock.MinHold(ttl))
		require.ErrorContains(t, err, "exclude each other")
	})
}
