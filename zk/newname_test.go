package zk_test

import (
	"context"
	"encoding/binary"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	gozk "github.com/go-zookeeper/zk"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/testlock"
	"github.com/fencelock/fencelock/internal/testserver"
	"github.com/fencelock/fencelock/zk"
)

// countingConn counts requests, apart from pings. The library writes each in one piece.
type countingConn struct {
	net.Conn
	requests *atomic.Int32
}

func (c countingConn) Write(p []byte) (int, error) {
	const ping = 11
	if binary.BigEndian.Uint32(p[8:]) != ping {
		c.requests.Add(1)
	}
	return c.Conn.Write(p)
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
	l := expectingNewNames(t, z.Addr(), fencelock.TTL(40*time.Second), zk.Dialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
		c, err := new(net.Dialer).DialContext(ctx, network, addr)
		return countingConn{c, &requests}, err
	}))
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
