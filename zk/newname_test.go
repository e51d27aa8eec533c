package zk_test

import (
	"context"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	gozk "github.com/go-zookeeper/zk"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/zk"
)

// counting counts the requests of a Locker, apart from pings.
func counting(requests *atomic.Int32) fencelock.Option {
	return tap(func(uint32) bool { requests.Add(1); return true })
}

// expectingNewNames returns a Locker whose last name was new.
func expectingNewNames(t *testing.T, addr string, opts ...fencelock.Option) *zk.Locker {
	l := open(t, []string{addr}, opts...)
	testlock.Cycle(t, l, testserver.Prefix(t))
	return l
}

func TestALockOnANewNameTakesTwoRoundTrips(t *testing.T) {
	z := testserver.SharedZooKeeper(t)
	var requests atomic.Int32
	l := expectingNewNames(t, z.Addr(), noHeartbeats, counting(&requests))
	cycle := func(name string) (acquiring, releasing int32) {
		requests.Store(0)
		lock := acquire(t, l, name)
		acquiring = requests.Swap(0)
		release(t, lock)
		return acquiring, requests.Load()
	}
	prefix := testserver.Prefix(t)
	for _, step := range []struct {
		name     string
		requests int32
		why      string
	}{
		{"a", 1, "a new name"},
		{"b", 1, "a new name"},
		{"c", 1, "a new name"},
		{"c", 1, "the same name again"},
		{"a", 3, "a known name after a new one"},
		{"b", 2, "a known name after a known one"},
		{"d", 2, "a new name after a known one"},
		{"e", 1, "a new name"},
	} {
		acquiring, releasing := cycle(prefix + step.name)
		require.Equal(t, step.requests, acquiring, step.why)
		require.EqualValues(t, 1, releasing, step.why)
	}
}

// The fence reads its record before each transaction, because ZooKeeper compares only versions.
func TestTheRoundTripsOfAFencedJob(t *testing.T) {
	z, prefix := testserver.SharedZooKeeper(t), fencelock.Prefix(testserver.Prefix(t))
	var requests atomic.Int32
	l := expectingNewNames(t, z.Addr(), prefix, fencelock.TTL(2*time.Minute), counting(&requests))
	conn, _, err := gozk.Connect(one(z), time.Minute, gozk.WithLogger(silent{}),
		gozk.WithDialer(func(network, addr string, timeout time.Duration) (net.Conn, error) {
			c, err := net.DialTimeout(network, addr, timeout)
			return tappedConn{c, func(uint32) bool { requests.Add(1); return true }}, err
		}))
	require.NoError(t, err)
	defer conn.Close()
	data, err := conn.Create("/job", nil, gozk.FlagEphemeralSequential, gozk.WorldACL(gozk.PermAll))
	require.NoError(t, err)
	fence, err := zk.NewFence(conn, prefix)
	require.NoError(t, err)
	job := func(name string) int {
		requests.Store(0)
		require.NoError(t, fencelock.WithLock(long(t), l, name, func(ctx context.Context, token fencelock.Token) error {
			require.NoError(t, fence.Admit(ctx, name, token))
			value, _, failed := conn.Get(data)
			require.NoError(t, failed)
			return fence.Set(ctx, name, token, data, append(value, '.'))
		}))
		return int(requests.Load())
	}
	job("first") // creates the folder of the fence
	require.Equal(t, 9, job("n"), "on a new name: 1 to lock, 4 to admit, 1 to read, 2 to write, 1 to release")
	require.Equal(t, 7, job("n"), "the record of the fence exists")
}

func TestANewNameHasOneHolder(t *testing.T) {
	z := testserver.SharedZooKeeper(t)
	lockers := make([]*zk.Locker, 4)
	for i := range lockers {
		lockers[i] = open(t, one(z))
	}
	for round := range 20 {
		name, ctx := testserver.Prefix(t), long(t)
		results := make([]testlock.Result, len(lockers))
		var opts []fencelock.Option
		holders := 1
		if round%2 == 1 {
			opts, holders = []fencelock.Option{fencelock.Shared()}, len(lockers)
		}
		for i, l := range lockers {
			testlock.Cycle(t, l, fmt.Sprint(name, i)) // so it expects another new name
		}
		var all sync.WaitGroup
		for i, l := range lockers {
			all.Go(func() { results[i].Lock, results[i].Err = l.TryAcquire(ctx, name, opts...) })
		}
		all.Wait()
		var tokens []fencelock.Token
		for _, r := range results {
			if r.Err != nil {
				require.ErrorIs(t, r.Err, fencelock.ErrHeld)
				continue
			}
			tokens = append(tokens, r.Lock.Token())
			require.Equal(t, tokens[0], r.Lock.Token())
			release(t, r.Lock)
		}
		require.Len(t, tokens, holders)
		require.Greater(t, testlock.Cycle(t, lockers[0], name), tokens[0])
	}
}

func TestTheNodeOfANewNameIsRemovedIfTheReplyIsLost(t *testing.T) {
	z := testserver.SharedZooKeeper(t)
	p, c, name := testserver.NewProxy(t, z.Addr()), client(t, z.Addr()), testserver.Prefix(t)
	l := expectingNewNames(t, p.Addr())
	p.Freeze(testserver.ToClient)
	got := wants(t, c, l, name)
	node := queue(t, c, name)[0]
	p.Cut()
	p.Heal()
	lock := receive(t, got)
	require.NotContains(t, queue(t, c, name), node)
	release(t, lock)
	empty(t, c, name)
}

func TestNewNamesNeedNoRightToWrite(t *testing.T) {
	z := testserver.SharedZooKeeper(t)
	opts := []fencelock.Option{fencelock.Prefix(testserver.Prefix(t)), zk.ACL(gozk.WorldACL(gozk.PermRead | gozk.PermCreate | gozk.PermDelete)...)}
	lock := acquire(t, expectingNewNames(t, z.Addr(), opts...), "n")
	_, err := expectingNewNames(t, z.Addr(), opts...).TryAcquire(long(t), "n")
	require.ErrorIs(t, err, fencelock.ErrHeld)
	release(t, lock)
}
