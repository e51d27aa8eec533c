package zk_test

import (
	"context"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/zk"
)

// Thousands of concurrent calls once made a Locker lose a lock that it had held for a long time.
func TestHeartbeatsDoNotWaitBehindOtherCalls(t *testing.T) {
	t.Parallel()
	const goroutines = 1500
	z := testserver.SharedZooKeeper(t)
	p := testserver.NewProxy(t, z.Addr())
	var renewals, started, calls, callsAtHeartbeat atomic.Int32
	count := tap(func(op uint32) bool {
		if op == opMulti {
			callsAtHeartbeat.Store(calls.Load())
		} else {
			calls.Add(1)
		}
		return true
	})
	l := open(t, []string{p.Addr()}, noHeartbeats, count, fencelock.Prefix(testserver.Prefix(t)), fencelock.Observe(func(_ context.Context, e fencelock.Event) {
		if e.Kind == fencelock.EventRenew && e.Name == "held" && e.Err == nil {
			renewals.Add(1)
		}
	}))
	lock := acquire(t, l, "held")
	p.Delay(testserver.ToClient, 200*time.Millisecond, 0) // so that the calls have to wait for each other
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	var all sync.WaitGroup
	for i := range goroutines {
		all.Go(func() {
			started.Add(1)
			for ctx.Err() == nil {
				_, _ = l.Status(ctx, fmt.Sprint(i)) // it waits like any call, and leaves nothing to clean up
			}
		})
	}
	eventually(t, func() bool { return started.Load() == goroutines }, "all goroutines make calls")
	for range 4 {
		renewalsBefore, callsBefore := renewals.Load(), calls.Load()
		lease.RenewNow(lock)
		eventually(t, func() bool { return renewals.Load() > renewalsBefore || lock.Err() != nil }, "renewed or lost")
		require.NoError(t, lock.Err())
		require.Less(t, callsAtHeartbeat.Load()-callsBefore, int32(goroutines/2), "so many calls were sent before the heartbeat")
	}
	cancel()
	p.Delay(testserver.ToClient, 0, 0)
	all.Wait()
	release(t, lock)
}

func TestALockCountsFromTheSendingOfAConfirmedWrite(t *testing.T) {
	t.Parallel()
	const ttl, delay = 40 * time.Second, 500 * time.Millisecond // delay exceeds the safety margin
	p := testserver.NewProxy(t, testserver.SharedZooKeeper(t).Addr())
	renewed := make(chan error, 10)
	l := open(t, []string{p.Addr()}, fencelock.TTL(ttl), fencelock.Observe(func(_ context.Context, e fencelock.Event) {
		if e.Kind == fencelock.EventRenew {
			renewed <- e.Err
		}
	}))
	release(t, acquire(t, l, t.Name()))
	p.Delay(testserver.ToClient, delay, 0)
	lock := acquire(t, l, t.Name())
	require.Less(t, lock.Valid(), ttl/2-delay)
	lease.RenewNow(lock)
	require.NoError(t, <-renewed)
	require.Less(t, lock.Valid(), ttl/2-delay)
	p.Delay(testserver.ToClient, 0, 0)
	release(t, lock)
}

// firstTo returns a Dialer whose first connection goes to addr.
func firstTo(addr string) fencelock.Option {
	var dialed atomic.Bool
	return zk.Dialer(func(ctx context.Context, network, other string) (net.Conn, error) {
		if !dialed.Swap(true) {
			other = addr
		}
		return new(net.Dialer).DialContext(ctx, network, other)
	})
}

// A free lock once stayed unused until the server of the first waiter had noticed that it had lost its leader.
func TestAWaiterLeavesAServerThatIsOfNoUse(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	e := testserver.LinkedZooKeepers(t) // a member notices after 5 s that it is cut off
	const ttl = 3 * time.Second
	for what, disturb := range map[string]struct{ begin, end func(*testserver.ZooKeeper) }{
		"hangs":      {(*testserver.ZooKeeper).Pause, (*testserver.ZooKeeper).Resume},
		"is cut off": {e.CutOff, e.Heal},
	} {
		leader, member := e.Leader(), e.Follower()
		lock := acquire(t, open(t, []string{leader.Addr()}, fencelock.TTL(ttl)), "n")
		waiter := open(t, others(e, member), fencelock.TTL(ttl), firstTo(member.Addr()))
		got := wants(t, client(t, leader.Addr()), waiter, "n")
		disturb.begin(member)
		start := time.Now()
		release(t, lock)
		next := receive(t, got)
		require.Less(t, time.Since(start), ttl+time.Second, "the member %s", what)
		release(t, next)
		disturb.end(member)
	}
}

// A Kubernetes Service is one address for a whole ensemble.
func TestALockIsKeptIfAMemberBehindTheOnlyAddressHangs(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	e := testserver.ZooKeeperEnsemble(t)
	leader, member := e.Leader(), e.Follower()
	service := testserver.NewProxy(t, member.Addr())
	const ttl = 6 * time.Second
	lock := acquire(t, open(t, []string{service.Addr()}, fencelock.TTL(ttl)), "n")
	service.RetargetNew(leader.Addr())
	member.Pause()
	start := time.Now()
	eventually(t, func() bool { return lock.Err() != nil || lock.Valid() > ttl/2-time.Since(start) }, "lost, or renewed by the leader")
	require.NoError(t, lock.Err())
	release(t, lock)
	member.Resume()
}
