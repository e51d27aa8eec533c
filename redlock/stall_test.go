package redlock

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

func behindProxies(t *testing.T, e ensemble) (proxies []*testserver.RedisProxy, addrs []string) {
	for _, addr := range e.addrs() {
		p := testserver.NewRedisProxy(t, addr)
		proxies, addrs = append(proxies, p), append(addrs, p.Addr())
	}
	return proxies, addrs
}

// A reply that waits in the network looks to the client like a stall of its own process.
func TestAStallDuringAReleaseIsNoLoss(t *testing.T) {
	t.Parallel()
	e := start(t, 3)
	proxies, addrs := behindProxies(t, e)
	l := dialWithoutTimeouts(t, addrs, fencelock.Holder(""))
	other := dial(t, e.addrs())
	testlock.Cycle(t, l, "loads the scripts")
	lock := acquire(t, l, "n")
	e.eventuallyHeld(t, "n")
	for _, p := range proxies {
		p.Freeze(testserver.ToClient)
	}
	released, ctx := make(chan error, 1), testlock.Long(t)
	go func() { released <- lock.Release(ctx) }()
	for range 20 { // more than a node lists
		testlock.Cycle(t, other, "n")
	}
	time.Sleep(100 * time.Millisecond) // the stall
	for _, p := range proxies {
		p.Heal()
	}
	require.NoError(t, <-released)
}

func TestAWaiterOutlivesARequestWithoutReply(t *testing.T) {
	t.Parallel()
	for _, command := range []string{"EVALSHA", "SUBSCRIBE"} {
		e := start(t, 3)
		proxies, addrs := behindProxies(t, e)
		l := dialWithoutTimeouts(t, addrs, NodeTimeout(generous))
		lock := acquire(t, dial(t, e.addrs()), "n")
		trap := proxies[0].Hold(testserver.Named(command))
		got := make(chan testlock.Result, 1)
		go func() {
			next, err := l.Acquire(context.Background(), "n")
			got <- testlock.Result{Lock: next, Err: err}
		}()
		trap.Wait()
		release(t, lock)
		release(t, testlock.Receive(t, got))
		trap.Release() // so that Close need not wait for the read
	}
}

func TestAMissingPasswordIsNamed(t *testing.T) {
	t.Parallel()
	e := start(t, 3)
	for _, s := range e {
		s.Do("CONFIG", "SET", "requirepass", "secret")
	}
	l := dial(t, e.addrs())
	for range 2 {
		_, err := l.Acquire(testlock.Long(t), "n")
		require.ErrorContains(t, err, "NOAUTH")
		require.NotContains(t, err.Error(), "Protocol error")
	}
}
