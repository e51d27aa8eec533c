package testsql

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/sqlkit"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// OpenLease calls a backend's OpenLease for the server at addr, which has the tables.
type OpenLease func(addr string, opts ...fencelock.Option) (Locker, error)

// RunOpenLease tests the pool of a backend's OpenLease. addr is that of the server.
func RunOpenLease(t *testing.T, addr string, open OpenLease) {
	via := func(t *testing.T, ttl time.Duration) (Locker, *testserver.Proxy) {
		p := testserver.NewProxy(t, addr)
		l, err := open(p.Addr(), fencelock.TTL(ttl))
		return testlock.Open(t, l, err), p
	}
	awaitNoConnection := func(t *testing.T, p *testserver.Proxy) {
		testlock.Eventually(t, func() bool { return p.Conns() == 0 }, "the connections are closed")
	}

	t.Run("KeepsFourConnectionsUntilClose", func(t *testing.T) {
		l, p := via(t, time.Hour)
		p.Delay(testserver.ToClient, 10*time.Millisecond, 0) // so that the requests overlap
		var burst sync.WaitGroup
		for range 16 {
			burst.Go(func() {
				_, err := l.Status(testlock.Long(t), t.Name())
				assert.NoError(t, err)
			})
		}
		burst.Wait()
		testlock.Eventually(t, func() bool { return p.Conns() == 4 }, "four connections are open")
		require.NoError(t, l.Close(testlock.Long(t)))
		awaitNoConnection(t, p)
		_, err := l.TryAny(testlock.Long(t), t.Name())
		require.ErrorIs(t, err, fencelock.ErrClosed)
	})
	t.Run("KeepsItsPoolUntilARunningFunctionReturns", func(t *testing.T) {
		l, p := via(t, time.Hour)
		other, _ := via(t, time.Hour)
		job := func(ctx context.Context, _ fencelock.Token) error {
			require.ErrorContains(t, l.Close(ctx), "still running")
			_, err := other.TryAcquire(testlock.Long(t), t.Name())
			require.ErrorIs(t, err, fencelock.ErrHeld)
			return nil
		}
		require.ErrorIs(t, fencelock.WithLock(testlock.Long(t), l, t.Name(), job), fencelock.ErrLost)
		testlock.Acquire(t, other, t.Name()) // the release has needed the pool
		awaitNoConnection(t, p)
	})
	runRenewals(t, addr, open)
	t.Run("ClosesIdleConnections", func(t *testing.T) {
		l, p := via(t, time.Second)
		_, err := l.Status(testlock.Long(t), t.Name())
		require.NoError(t, err)
		awaitNoConnection(t, p)
	})
	t.Run("OutlivesLoginsWithoutAnAnswer", func(t *testing.T) {
		if testing.Short() {
			t.Skip("long: make test-long runs it")
		}
		l, p := via(t, time.Hour)
		silent := testserver.NewProxy(t, addr)
		silent.Freeze(testserver.Both)
		p.RetargetNew(silent.Addr())
		// More callers than connections, so that database/sql also logs in for waiting callers.
		var burst sync.WaitGroup
		for i := range 16 {
			burst.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), time.Duration(i+5)*100*time.Millisecond)
				defer cancel()
				_, err := l.Status(ctx, t.Name())
				assert.Error(t, err)
			})
		}
		burst.Wait()
		p.RetargetNew(addr) // the logins so far never get an answer
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		defer cancel()
		// database/sql gives the error of each login in the background to whoever waits by then.
		_, err := l.Acquire(ctx, t.Name())
		for failed := 0; err != nil && failed < sqlkit.OwnConnections; failed++ {
			require.ErrorIs(t, err, context.DeadlineExceeded)
			_, err = l.Acquire(ctx, t.Name())
		}
		require.NoError(t, err)
	})
	t.Run("ReleasesAfterTheContextOfCloseHasEnded", func(t *testing.T) {
		l, p := via(t, time.Hour)
		testlock.Acquire(t, l, t.Name())
		p.Cut() // the release must be repeated, on a new connection
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		require.ErrorIs(t, l.Close(ctx), context.DeadlineExceeded)
		p.Heal()
		next, _ := via(t, time.Hour)
		testlock.Cycle(t, next, t.Name())
		awaitNoConnection(t, p)
	})
}
