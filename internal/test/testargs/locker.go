package testargs

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
)

// Locker is what the Lockers of all backends have in common.
type Locker interface {
	fencelock.Breaker
	fencelock.Lister
	Close(ctx context.Context) error
}

// anyLocker is a Locker on a SQL database.
type anyLocker interface {
	TryAny(ctx context.Context, names ...string) (fencelock.Lock, error)
}

// Name returns a name that no other test uses, and that every store accepts as it is.
func Name() string { return fmt.Sprintf("account-%016x-a", rand.Uint64()) }

// RunLocker checks a backend. Each call of open returns a new Locker for the same server. All steps
// use one name, because the first use of a name takes seconds in package cas.
func RunLocker(t *testing.T, open func(opts ...fencelock.Option) Locker) {
	var buf Buffer
	var mu sync.Mutex
	var events []fencelock.Event
	opts := []fencelock.Option{
		fencelock.Prefix(""), // a concatenation with it is no copy
		fencelock.Holder(buf.String(holder)),
		fencelock.Backoff(time.Millisecond, 10*time.Millisecond),
		fencelock.Observe(func(_ context.Context, e fencelock.Event) {
			mu.Lock()
			defer mu.Unlock()
			events = append(events, e)
		}),
	}
	r := replicas{first: open(opts...), second: open(opts...), name: Name()}
	buf.Overwrite()

	lock := testlock.Acquire(t, r.first, buf.String(r.name))
	buf.Overwrite()
	require.Equal(t, r.name, lock.Name())
	r.refusalsKeepTheName(t)
	r.inspectionFindsTheLock(t)
	r.waitersTakeTurns(t, lock)
	r.interruptedCallsLeaveNoLock(t)

	require.NoError(t, r.first.Close(testlock.Long(t)))
	require.NoError(t, r.second.Close(testlock.Long(t)))
	require.ErrorContains(t, lock.Err(), r.name)
	mu.Lock()
	defer mu.Unlock()
	require.NotEmpty(t, events)
	for _, e := range events {
		require.NotEqual(t, Overwritten(r.name), e.Name, "the name in an event of the kind %s", e.Kind)
	}
}

const holder = "replica-a"

// replicas are two Lockers that compete for one name.
type replicas struct {
	first, second Locker
	name          string
}

func (r replicas) refusalsKeepTheName(t *testing.T) {
	var buf Buffer
	for _, l := range []Locker{r.first, r.second} {
		_, err := l.TryAcquire(testlock.Long(t), buf.String(r.name))
		buf.Overwrite()
		RequireHeld(t, err, r.name)

		if sql, ok := l.(anyLocker); ok {
			_, err = sql.TryAny(testlock.Long(t), buf.String(r.name))
			buf.Overwrite()
			RequireHeld(t, err, r.name)
		}
	}
}

// RequireHeld requires that err is a *fencelock.HeldError for name.
func RequireHeld(t *testing.T, err error, name string) {
	t.Helper()
	var held *fencelock.HeldError
	require.ErrorAs(t, err, &held)
	require.Equal(t, name, held.Name)
}

func (r replicas) inspectionFindsTheLock(t *testing.T) {
	interrupt(t, func(ctx context.Context, buf *Buffer) {
		_, _ = r.second.Status(ctx, buf.String(r.name))
	})
	interrupt(t, func(ctx context.Context, buf *Buffer) {
		_ = r.second.Break(ctx, buf.String(r.name), 1) // not the token of the holder
	})
	testlock.Eventually(t, func() bool {
		status, err := r.second.Status(t.Context(), r.name)
		return err == nil && status.Holder == holder
	}, "the server has the holder's text, which some backends send after the grant")

	var buf Buffer
	entries := r.second.List(testlock.Long(t), buf.String(r.name))
	buf.Overwrite()
	var names []string
	for entry, failure := range entries {
		if errors.Is(failure, errors.ErrUnsupported) {
			return
		}
		require.NoError(t, failure)
		names = append(names, entry.Name)
	}
	require.Equal(t, []string{r.name}, names)
}

// waitersTakeTurns releases lock after some of its waiters have given up.
func (r replicas) waitersTakeTurns(t *testing.T, lock fencelock.Lock) {
	var holders atomic.Int32
	holders.Store(1)
	work := func(context.Context, []fencelock.Token) error {
		defer holders.Add(-1)
		assert.EqualValues(t, 1, holders.Add(1), "the number of holders")
		return nil
	}
	var waiters sync.WaitGroup
	defer waiters.Wait()
	ctx := testlock.Long(t)
	for _, l := range []Locker{r.first, r.second, r.first, r.second} {
		waiters.Go(func() {
			var buf Buffer
			defer buf.Overwrite()
			assert.NoError(t, fencelock.WithLocks(ctx, l, []string{buf.String(r.name)}, work))
		})
		var buf Buffer
		err := testlock.FailToAcquire(t, l, buf.String(r.name), 5*time.Millisecond)
		buf.Overwrite()
		RequireHeld(t, err, r.name)
	}
	holders.Add(-1)
	testlock.Release(t, lock)
}

func (r replicas) interruptedCallsLeaveNoLock(t *testing.T) {
	interrupt(t, func(ctx context.Context, buf *Buffer) {
		lock, err := r.first.Acquire(ctx, buf.String(r.name))
		buf.Overwrite()
		if err == nil {
			testlock.Release(t, lock)
		}
	})
	testlock.Cycle(t, r.second, r.name, fencelock.Wait(20*time.Second)) // less than the TTL
	status, err := r.second.Status(testlock.Long(t), Overwritten(r.name))
	require.NoError(t, err)
	require.False(t, status.Held, "a request has locked the next content of the buffer")
}
