package lease

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
)

type tenantKey struct{}

// scoping is a server whose scope is the tenant of the ctx. All scopes share its records.
type scoping struct{ batching }

func (scoping) HasScopes() bool { return true }

func (s scoping) Scope(ctx context.Context) (string, error) {
	tenant, _ := ctx.Value(tenantKey{}).(string)
	return tenant, s.begin(ctx, "scope", Request{})
}

func withScopes(t *testing.T, f func(t *testing.T, s *server, l *Locker)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := newServer()
		l := newLocker(t, scoping{batching{s}}, fencelock.Prefix("app/"))
		l.defaults.BulkFor = l
		f(t, s, l)
	})
}

func TestAHolderInAnotherScopeDoesNotAnswerForTheServer(t *testing.T) {
	withScopes(t, func(t *testing.T, s *server, l *Locker) {
		acquire(t, l, "a")
		s.on("try", breaks)
		_, err := l.TryAcquire(context.WithValue(t.Context(), tenantKey{}, "other"), "a")
		require.ErrorIs(t, err, errBroken)
	})
}

func TestABatchHasThePrefixAndTheScopeOfItsCaller(t *testing.T) {
	withScopes(t, func(t *testing.T, s *server, l *Locker) {
		s.on("try", func(_ context.Context, r Request) error {
			assert.Equal(t, "tenant", r.Scope, r.Key)
			assert.Regexp(t, "^app/", r.Key)
			return nil
		})
		ctx := context.WithValue(t.Context(), tenantKey{}, "tenant")
		require.NoError(t, fencelock.WithLocks(ctx, l, cart, noWork))
		require.Equal(t, 1, s.count("prefix"))
	})
}

func TestCloseEndsTheLookUpOfAScope(t *testing.T) {
	withScopes(t, func(t *testing.T, s *server, l *Locker) {
		s.on("scope", hang)
		start, waiter := time.Now(), acquireAsync(t.Context(), l, "a")
		synctest.Wait()
		require.NoError(t, l.Close(t.Context()))
		require.ErrorIs(t, (<-waiter).err, fencelock.ErrClosed)
		require.Zero(t, time.Since(start))
	})
}

func TestOnlyAWaiterRepeatsAnUnansweredLookUpOfAScope(t *testing.T) {
	withScopes(t, func(t *testing.T, s *server, l *Locker) {
		hangOnce := func(ctx context.Context, r Request) error { s.on("scope", nil); return hang(ctx, r) }
		s.on("scope", hangOnce)
		start := time.Now()
		_, err := l.TryAcquire(t.Context(), "a")
		require.ErrorIs(t, err, errNoAnswer)
		require.Equal(t, AnswerLimit(ttl), time.Since(start))

		s.on("scope", hangOnce)
		acquire(t, l, "a")
	})
}

func TestAFailedLookUpOfAScopeIsNotRepeated(t *testing.T) {
	withScopes(t, func(t *testing.T, s *server, l *Locker) {
		s.on("scope", inOrder(breaks, takes(0)))
		_, err := l.Acquire(t.Context(), "a")
		require.ErrorIs(t, err, errBroken)
		require.Zero(t, s.count("try"))
	})
}

func TestACancelledCallLooksUpNoScope(t *testing.T) {
	withScopes(t, func(t *testing.T, s *server, l *Locker) {
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		_, err := l.Acquire(ctx, "a")
		require.ErrorIs(t, err, context.Canceled)
		require.Zero(t, s.count("scope"))
	})
}
