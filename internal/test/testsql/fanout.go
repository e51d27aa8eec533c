package testsql

import (
	"cmp"
	"context"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
)

// FanOutPool is the size of the pool in [RunFanOut]. It is the smallest default of pgxpool.
const FanOutPool = 4

// FanOut has the hooks of [RunFanOut]. All of them use one pool of [FanOutPool] connections.
type FanOut struct {
	Locker      fencelock.Locker // of leases
	WithFence   func(ctx context.Context, name string, t fencelock.Token, fn func() error, opts ...fencelock.Option) error
	Migrate     func(ctx context.Context, opts ...fencelock.Option) error
	IdleTimeout func(time.Duration) fencelock.Option

	// TableOptions are the options that select the tables. They are given "a", "b" and "c".
	TableOptions []func(string) fencelock.Option
}

// RunFanOut tests concurrent calls of WithFence by one holder.
func RunFanOut(t *testing.T, f FanOut) {
	require.NoError(t, f.Migrate(testlock.Long(t)))
	t.Run("WaitingCallsLeaveConnectionsToTheLocker", f.leavesConnections)
	t.Run("OtherFencesDoNotWait", f.otherFencesDoNotWait)
	if !testing.Short() {
		t.Run("AThousandCallsKeepTheLock", f.keepsTheLock)
		t.Run("NestedCallsEndWithTheErrorOfTheServer", f.nestedCallsEnd)
	}
}

// burst holds a lock while it runs fn in n concurrent calls of WithFence.
func (f FanOut) burst(ctx context.Context, name string, n int, ttl time.Duration, fn func() error) error {
	return fencelock.WithLock(ctx, f.Locker, name, func(ctx context.Context, token fencelock.Token) error {
		errs := make([]error, n)
		var calls sync.WaitGroup
		for i := range n {
			calls.Go(func() { errs[i] = f.WithFence(ctx, name, token, fn) })
		}
		calls.Wait()
		return cmp.Or(errs...)
	}, fencelock.TTL(ttl))
}

func (f FanOut) leavesConnections(t *testing.T) {
	ctx := testlock.Long(t)
	require.NoError(t, f.burst(ctx, "few", 3*FanOutPool, time.Hour, func() error {
		return fencelock.WithLock(ctx, f.Locker, "other", func(context.Context, fencelock.Token) error { return nil })
	}))
}

func (f FanOut) keepsTheLock(t *testing.T) {
	require.NoError(t, f.burst(t.Context(), "many", 1000, 5*time.Second, func() error {
		time.Sleep(5 * time.Millisecond) // the work
		return nil
	}))
}

// If the innermost call had to wait for the others, the server would end them for being idle.
func (f FanOut) otherFencesDoNotWait(t *testing.T) {
	ctx := testlock.Long(t)
	nest := func(names [3]string, opts [3]fencelock.Option) error {
		fn := func() error { return nil }
		for i, name := range names {
			inner := fn
			fn = func() error { return f.WithFence(ctx, name, 1, inner, opts[i], f.IdleTimeout(8*time.Second)) }
		}
		return fn()
	}
	a, b, c := fencelock.Prefix("a/"), fencelock.Prefix("b/"), fencelock.Prefix("c/")
	require.NoError(t, nest([3]string{"x", "y", "z"}, [3]fencelock.Option{a, a, a}), "names")
	require.NoError(t, nest([3]string{"x", "x", "x"}, [3]fencelock.Option{a, b, c}), "prefixes")
	for _, option := range f.TableOptions {
		tables := [3]fencelock.Option{option("a"), option("b"), option("c")}
		for _, each := range tables {
			require.NoError(t, f.Migrate(ctx, each))
		}
		require.NoError(t, nest([3]string{"x", "x", "x"}, tables), "tables")
	}
}

// Each call waits for the row until the server has ended the idle transaction around it.
func (f FanOut) nestedCallsEnd(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	with := func(fn func() error) func() error {
		return func() error { return f.WithFence(ctx, "nested", 1, fn, f.IdleTimeout(time.Second)) }
	}
	require.ErrorContains(t, with(with(with(func() error { return nil })))(), "#a-transaction-loses-its-connection")
	require.NoError(t, ctx.Err())
}
