package zk_test

import (
	"context"
	"encoding/binary"
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/zk"
)

// Operations of the protocol.
const (
	opConnect     = 0 // the request for a session has a zxid in that place, whose high bits are 0 here
	opGetData     = 4
	opSync        = 9
	opPing        = 11
	opGetChildren = 12
	opMulti       = 14
)

// tappedConn sends a request only if pass returns true. The library writes each in one piece.
type tappedConn struct {
	net.Conn
	pass func(op uint32) bool
}

func (c tappedConn) Write(p []byte) (int, error) {
	if op := binary.BigEndian.Uint32(p[8:]); op != opConnect && op != opPing && !c.pass(op) {
		return len(p), nil
	}
	return c.Conn.Write(p)
}

func tap(pass func(op uint32) bool) fencelock.Option {
	return zk.Dialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
		c, err := new(net.Dialer).DialContext(ctx, network, addr)
		return tappedConn{c, pass}, err
	})
}

// start calls Acquire in the background, without a deadline.
func start(t *testing.T, l *zk.Locker, name string, opts ...fencelock.Option) <-chan testlock.Result {
	got := make(chan testlock.Result, 1)
	go func() {
		lock, err := l.Acquire(t.Context(), name, opts...)
		got <- testlock.Result{Lock: lock, Err: err}
	}()
	return got
}

// In a burst, each request for the shared token waits behind thousands of others. If the lock
// counted from before them, it would expire on a healthy session.
func TestASharedLockCountsFromAWriteThatWasConfirmedWhileItGotItsToken(t *testing.T) {
	z := testserver.SharedZooKeeper(t)
	p, c, name := testserver.NewProxy(t, z.Addr()), client(t, z.Addr()), testserver.Prefix(t)
	var syncing atomic.Bool
	confirmed, confirm := context.WithCancel(t.Context())
	defer confirm()
	l := expectingNewNames(t, p.Addr(), fencelock.TTL(2*time.Minute), tap(func(op uint32) bool {
		switch op {
		case opSync:
			p.Freeze(testserver.ToClient)
			syncing.Store(true)
		case opGetData:
			<-confirmed.Done()
		}
		return true
	}))
	sharing := start(t, l, name, fencelock.Shared())
	eventually(t, syncing.Load, "the attempt has its node, and asks for the token")
	got := wants(t, c, l, name+"later")
	p.Heal()
	later := receive(t, got)
	confirm()
	shared := receive(t, sharing)
	require.GreaterOrEqual(t, shared.Valid(), later.Valid())
}

func TestASharedLockIsConfirmedAgainIfItsTokenTookLong(t *testing.T) {
	t.Parallel()
	const ttl = 8 * time.Second
	var resumed atomic.Pointer[time.Time]
	l := open(t, one(testserver.SharedZooKeeper(t)), fencelock.TTL(ttl), tap(func(op uint32) bool {
		if op == opSync && resumed.Load() == nil {
			time.Sleep(ttl / 4)
			now := time.Now()
			resumed.Store(&now)
		}
		return true
	}))
	lock := acquire(t, l, testserver.Prefix(t), fencelock.Shared())
	require.Greater(t, lock.Valid()+time.Since(*resumed.Load()), ttl*3/8, "half the TTL, less the margin")
}

// The server goes on answering pings, so the client library sees no reason to connect again.
func TestAWaiterWithoutADeadlineGetsOverOneSwallowedRequest(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	z := testserver.SharedZooKeeper(t)
	// The password, three requests to try, two to queue, the watch, and two while it waits.
	for nth := int32(1); nth <= 9; nth++ {
		t.Run(fmt.Sprint(nth), func(t *testing.T) {
			t.Parallel()
			var seen atomic.Int32
			name := testserver.Prefix(t)
			l := open(t, one(z), fencelock.TTL(6*time.Second), zk.Auth("digest", []byte("user:secret")),
				tap(func(uint32) bool { return seen.Add(1) != nth }))
			held := acquire(t, open(t, one(z)), name)
			got := start(t, l, name)
			eventually(t, func() bool { return seen.Load() >= nth }, "the request is swallowed")
			release(t, held)
			lock := receive(t, got)
			require.Greater(t, lock.Token(), held.Token())
			release(t, lock)
		})
	}
}
