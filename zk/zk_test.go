package zk_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"slices"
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

func one(z *testserver.ZooKeeper) []string { return []string{z.Addr()} }

func TestNewRefusesBadInput(t *testing.T) {
	for what, f := range map[string]func() (*zk.Locker, error){
		"no servers":     func() (*zk.Locker, error) { return zk.New(nil) },
		"is empty":       func() (*zk.Locker, error) { return zk.New([]string{""}) },
		"Dialer(nil)":    func() (*zk.Locker, error) { return zk.New([]string{"x"}, zk.Dialer(nil)) },
		"ACL is empty":   func() (*zk.Locker, error) { return zk.New([]string{"x"}, zk.ACL()) },
		"a session can":  func() (*zk.Locker, error) { return zk.New([]string{"x"}, fencelock.TTL(1000*time.Hour)) },
		"belongs to one": func() (*zk.Locker, error) { return zk.New([]string{"x"}, fencelock.MinToken(1)) },
	} {
		_, err := f()
		require.ErrorContains(t, err, what)
	}
}

func TestATTLOutsideTheServersBoundsIsRefused(t *testing.T) {
	t.Parallel()
	z := testserver.StartZooKeeper(t, "minSessionTimeout=1000", "maxSessionTimeout=9000")
	for ttl, granted := range map[time.Duration]string{500 * time.Millisecond: "1s", 20 * time.Second: "9s"} {
		l := open(t, one(z), fencelock.TTL(ttl))
		for _, f := range []func(context.Context, string, ...fencelock.Option) (fencelock.Lock, error){l.Acquire, l.TryAcquire} {
			_, err := f(long(t), "n")
			require.ErrorContains(t, err, fmt.Sprintf("the server offers a session timeout of %s instead of TTL(%v)", granted, ttl))
		}
	}
	lock := acquire(t, open(t, one(z), fencelock.TTL(9*time.Second)), "n")
	require.Less(t, lock.Valid(), 4500*time.Millisecond)
	require.Eventually(t, func() bool { return len(z.Sessions()) == 1 }, 20*time.Second, 5*time.Millisecond, "no session is left")
	release(t, lock)
}

func TestUnreachableServersAreAnErrorAtOnce(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	addr := l.Addr().String()
	l.Close()
	start := time.Now()
	_, err = open(t, []string{addr, addr}).Acquire(long(t), "n")
	require.ErrorContains(t, err, addr)
	require.ErrorContains(t, err, "refused")
	require.Less(t, time.Since(start), 10*time.Second)
}

func TestAuthAndACL(t *testing.T) {
	z := testserver.SharedZooKeeper(t)
	acl := zk.ACL(gozk.AuthACL(gozk.PermAll)...)
	prefix := fencelock.Prefix("secret/")
	ours := open(t, one(z), prefix, acl, zk.Auth("digest", []byte("us:secret")))
	release(t, acquire(t, ours, "n"))
	theirs := open(t, one(z), prefix, zk.Auth("digest", []byte("them:other")))
	_, err := theirs.Acquire(long(t), "n")
	require.ErrorIs(t, err, gozk.ErrNoAuth)
	require.NotErrorIs(t, err, fencelock.ErrHeld)
	_, err = theirs.TryAcquire(long(t), "n")
	require.ErrorIs(t, err, gozk.ErrNoAuth)
	nobody := open(t, one(z), zk.Auth("no-such-scheme", nil))
	_, err = nobody.Acquire(long(t), "n")
	require.ErrorIs(t, err, gozk.ErrAuthFailed)
}

func TestDialerIsUsed(t *testing.T) {
	z := testserver.SharedZooKeeper(t)
	var dialed atomic.Int32
	l := open(t, []string{"nowhere.invalid"}, zk.Dialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
		dialed.Add(1)
		if addr != "nowhere.invalid:2181" {
			return nil, errors.New("unexpected address " + addr)
		}
		return new(net.Dialer).DialContext(ctx, network, z.Addr())
	}))
	release(t, acquire(t, l, t.Name()))
	require.EqualValues(t, 1, dialed.Load())
}

func TestMinTokenAboveTheZxid(t *testing.T) {
	z := testserver.SharedZooKeeper(t)
	l, c, name := open(t, one(z)), client(t, z.Addr()), t.Name()
	lock := acquire(t, l, name)
	least := lock.Token() + 1<<40
	got := make(chan testlock.Result, 1)
	other := open(t, one(z))
	go func() { // not only when its turn comes
		lock, err := other.Acquire(context.Background(), name, fencelock.MinToken(least))
		got <- testlock.Result{Lock: lock, Err: err}
	}()
	r := <-got
	require.ErrorIs(t, r.Err, fencelock.ErrRegressed)
	release(t, lock)
	empty(t, c, name) // the node of the refused attempt goes in the background
	_, err := l.TryAcquire(long(t), name, fencelock.MinToken(math.MaxInt64))
	require.ErrorIs(t, err, fencelock.ErrRegressed)
	empty(t, c, name)
}

func TestTryAcquireOfATakenLockWritesNothing(t *testing.T) {
	t.Parallel()
	z := testserver.StartZooKeeper(t, noReaping)
	lock := acquire(t, open(t, one(z)), "n")
	other := open(t, one(z))
	_, err := other.TryAcquire(long(t), "n")
	require.ErrorIs(t, err, fencelock.ErrHeld)
	before := writes(t, z)
	for range 10 {
		_, err := other.TryAcquire(long(t), "n")
		require.ErrorIs(t, err, fencelock.ErrHeld)
	}
	require.Equal(t, before, writes(t, z))
	release(t, lock)
}

// If a TryAcquire that fails created a node, others could get ErrHeld because of it, although nobody has the lock any more.
func TestTryAcquireOfATakenLockCreatesNoNode(t *testing.T) {
	z := testserver.SharedZooKeeper(t)
	l, other, c, name := open(t, one(z)), open(t, one(z)), client(t, z.Addr()), t.Name()
	changes := func() int32 { // counts the nodes that were created or deleted
		_, stat, err := c.Exists(parent(name))
		require.NoError(t, err)
		return stat.Cversion
	}
	for _, opts := range [][]fencelock.Option{nil, {fencelock.Shared()}} {
		release(t, acquire(t, l, name)) // so it has reason to expect that the lock is still free
		lock := acquire(t, other, name, opts...)
		before := changes()
		for range 2 {
			_, err := l.TryAcquire(long(t), name)
			require.ErrorIs(t, err, fencelock.ErrHeld)
		}
		require.Equal(t, before, changes())
		release(t, lock)
	}
	release(t, acquire(t, l, name))
	release(t, acquire(t, other, name))
	lock, err := l.TryAcquire(long(t), name) // somebody else has had the lock in the meantime, but it is free again
	require.NoError(t, err)
	release(t, lock)
}

// The lock changes hands while two are waiting. The second of them does not watch the holder, but its callers can still see who
// has the lock.
func TestAWaiterLearnsWhoTheNextHolderIs(t *testing.T) {
	z := testserver.SharedZooKeeper(t)
	c, name := client(t, z.Addr()), t.Name()
	first := acquire(t, open(t, one(z), fencelock.Holder("first")), name)
	next := wants(t, c, open(t, one(z), fencelock.Holder("second")), name)
	l := open(t, one(z), fencelock.TTL(6*time.Second)) // it asks every half second
	last := wants(t, c, l, name)
	sees := func(holder string) func() bool {
		return func() bool {
			var held *fencelock.HeldError
			_, err := l.TryAcquire(context.Background(), name)
			return errors.As(err, &held) && held.Holder == holder
		}
	}
	eventually(t, sees("first"), "it sees the holder")
	release(t, first)
	second := receive(t, next)
	eventually(t, sees("second"), "it sees the next holder")
	release(t, second)
	release(t, receive(t, last))
}

// Nobody needs the right to change the parent.
func TestNoRightToChangeTheParent(t *testing.T) {
	z := testserver.SharedZooKeeper(t)
	c, name := client(t, z.Addr()), t.Name()
	release(t, acquire(t, open(t, one(z)), name+"/before")) // so that /fencelock is there
	acl := gozk.WorldACL(gozk.PermRead | gozk.PermCreate | gozk.PermDelete)
	_, err := c.Create(parent(name), []byte("data"), gozk.FlagPersistent, acl)
	require.NoError(t, err)
	lock := acquire(t, open(t, one(z)), name)
	got := wants(t, c, open(t, one(z)), name)
	release(t, lock)
	release(t, receive(t, got))
	empty(t, c, name)
	require.NoError(t, c.Delete(parent(name), -1))
}

func TestForeignChildrenAreIgnored(t *testing.T) {
	z := testserver.SharedZooKeeper(t)
	l, c, name := open(t, one(z)), client(t, z.Addr()), t.Name()
	release(t, acquire(t, l, name))
	for _, foreign := range []string{"foreign", "lock-0000000000", "_c_x-lock-0000000000"} {
		_, err := c.Create(parent(name)+"/"+foreign, nil, gozk.FlagEphemeral, gozk.WorldACL(gozk.PermAll))
		require.NoError(t, err)
	}
	release(t, acquire(t, l, name))
	lock := acquire(t, l, name)
	got := wants(t, c, open(t, one(z)), name)
	release(t, lock)
	release(t, receive(t, got))
	require.Len(t, queue(t, c, name), 3)
}

func TestTokensRiseWhenTheParentIsRemoved(t *testing.T) {
	t.Parallel()
	z := testserver.StartZooKeeper(t, "-Dznode.container.checkIntervalMs=20")
	l, c := open(t, one(z)), client(t, z.Addr())
	var last fencelock.Token
	for range 3 {
		lock := acquire(t, l, "n")
		require.Greater(t, lock.Token(), last)
		last = lock.Token()
		require.Contains(t, queue(t, c, "n")[0], "-lock-0000000000", "the sequence began anew")
		release(t, lock)
		eventually(t, func() bool { ok, _, err := c.Exists("/fencelock"); return err == nil && !ok }, "the server has removed all")
	}
}

// The queue is go-zookeeper's own, too.
func TestExcludesTheClientsOwnLock(t *testing.T) {
	z := testserver.SharedZooKeeper(t)
	l, c, name := open(t, one(z)), client(t, z.Addr()), t.Name()
	lock := acquire(t, l, name)
	theirs := gozk.NewLock(c, parent(name), gozk.WorldACL(gozk.PermAll))
	got := make(chan error, 1)
	go func() { got <- theirs.Lock() }()
	eventually(t, func() bool { return len(queue(t, c, name)) == 2 }, "the other queues")
	after := wants(t, c, open(t, one(z)), name)
	release(t, lock)
	require.NoError(t, <-got)
	_, err := l.TryAcquire(long(t), name)
	require.ErrorIs(t, err, fencelock.ErrHeld)
	require.NoError(t, theirs.Unlock())
	release(t, receive(t, after))
}

func TestWaitersThatLeaveLeaveNothing(t *testing.T) {
	z := testserver.SharedZooKeeper(t)
	c, name := client(t, z.Addr()), t.Name()
	lock := acquire(t, open(t, one(z)), name)
	l := open(t, one(z))
	for range 20 {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Millisecond)
		_, err := l.Acquire(ctx, name)
		cancel()
		require.ErrorIs(t, err, context.DeadlineExceeded)
	}
	eventually(t, func() bool { return len(queue(t, c, name)) == 1 }, "only the holder is left")
	release(t, lock)
	empty(t, c, name)
}

func TestADeletedNodeIsNoticedWithTheNextHeartbeat(t *testing.T) {
	z := testserver.SharedZooKeeper(t)
	l, c := open(t, one(z), fencelock.TTL(6*time.Second)), client(t, z.Addr())
	gone, kept := acquire(t, l, t.Name()), acquire(t, l, t.Name()+"/kept")
	require.NoError(t, c.Delete(parent(gone.Name())+"/"+queue(t, c, gone.Name())[0], -1))
	why := lost(t, gone)
	require.Equal(t, fencelock.Deleted, why.Reason)
	require.NoError(t, kept.Err())
	release(t, kept)
	again := acquire(t, l, gone.Name())
	require.Greater(t, again.Token(), gone.Token())
	release(t, again)
}

func TestAWaiterWhoseNodeIsDeletedQueuesAgain(t *testing.T) {
	z := testserver.SharedZooKeeper(t)
	c, name := client(t, z.Addr()), t.Name()
	lock := acquire(t, open(t, one(z)), name)
	got := wants(t, c, open(t, one(z), fencelock.TTL(6*time.Second)), name)
	old := queue(t, c, name)[1]
	require.NoError(t, c.Delete(parent(name)+"/"+old, -1))
	eventually(t, func() bool { q := queue(t, c, name); return len(q) == 2 && q[1] != old }, "the waiter has another node")
	release(t, lock)
	release(t, receive(t, got))
}

// A release notifies only one waiter.
func TestAReleaseWakesOneWaiter(t *testing.T) {
	t.Parallel()
	const waiters = 50
	z := testserver.StartZooKeeper(t, noReaping)
	c := client(t, z.Addr())
	lock := acquire(t, open(t, one(z)), "n")
	var all []<-chan testlock.Result
	for range waiters {
		all = append(all, wants(t, c, open(t, one(z)), "n"))
	}
	events := func(kind string) int { return metric(z, "zk_sum_node_"+kind+"_watch_count") }
	deleted, children, changed := events("deleted"), events("children"), events("changed")
	for _, got := range all {
		release(t, lock)
		lock = receive(t, got)
	}
	release(t, lock)
	require.LessOrEqual(t, events("deleted")-deleted, waiters)
	require.Equal(t, children, events("children"))
	require.Equal(t, changed, events("changed"))
	empty(t, c, "n")
}

// A wait that is given up leaves its watch; the next one uses it.
func TestRepeatedWaitsShareOneWatch(t *testing.T) {
	t.Parallel()
	z := testserver.StartZooKeeper(t, noReaping)
	lock := acquire(t, open(t, one(z)), "n")
	l := open(t, one(z))
	watches := func() int { return metric(z, "zk_watch_count") }
	_, err := l.TryAcquire(long(t), "n")
	require.ErrorIs(t, err, fencelock.ErrHeld) // connected
	wait := func() (reads int) {
		before := metric(z, "zk_cnt_readlatency")
		_, err := l.Acquire(long(t), "n", fencelock.Wait(150*time.Millisecond))
		if !errors.Is(err, fencelock.ErrHeld) { // the machine is too busy to know in time
			require.ErrorIs(t, err, context.DeadlineExceeded)
		}
		return metric(z, "zk_cnt_readlatency") - before
	}
	eventually(t, func() bool { wait(); return watches() > 0 }, "a wait has had the time to set its watch")
	eventually(t, func() bool { return wait() == 2 }, "a wait that reads the queue and the holder, and does not set a watch")
	require.Equal(t, 1, watches())
	release(t, lock)
	eventually(t, func() bool { return watches() == 0 }, "none is left")
}

func TestStatus(t *testing.T) {
	t.Parallel()
	z := testserver.StartZooKeeper(t)
	l, c := open(t, one(z)), client(t, z.Addr())
	status := func() fencelock.Status {
		s, err := l.Status(long(t), "n")
		require.NoError(t, err)
		return s
	}
	require.Equal(t, fencelock.Status{}, status())
	eventually(t, func() bool { return len(z.Sessions()) == 1 }, "only the test's own session is left")
	lock := acquire(t, open(t, one(z), fencelock.Holder("web-3")), "n", fencelock.Passes(0))
	got := wants(t, c, open(t, one(z)), "n")
	s := status()
	require.WithinDuration(t, time.Now(), s.Since, time.Minute)
	s.Since = time.Time{}
	require.Equal(t, fencelock.Status{Held: true, Holder: "web-3", Token: lock.Token(), Waiters: 1}, s)
	release(t, lock)
	release(t, receive(t, got))
	require.False(t, status().Held)
	_, err := l.Status(long(t), "")
	require.Error(t, err)
}

// Status does not fail because the session is closed meanwhile that nobody has used
// for long.
func TestStatusOutlivesAnIdleSession(t *testing.T) {
	t.Parallel()
	z := testserver.StartZooKeeper(t)
	p := testserver.NewProxy(t, z.Addr())
	l := open(t, []string{p.Addr()}, fencelock.TTL(4*time.Second))
	lock := acquire(t, l, "n")
	first := z.Sessions() // after the release, the Locker may close its session before a busy server has listed it
	require.Len(t, first, 1)
	release(t, lock)
	p.Drop(testserver.ToClient)
	done := make(chan error, 1)
	go func() {
		_, err := l.Status(long(t), "n")
		done <- err
	}()
	eventually(t, func() bool { return !slices.Contains(z.Sessions(), first[0]) }, "closed")
	p.Heal()
	require.NoError(t, <-done)
}

// An uncontended acquire and release takes two writes and no read.
func TestRequestsOfAnUncontendedLock(t *testing.T) {
	t.Parallel()
	z := testserver.StartZooKeeper(t, noReaping)
	l := open(t, []string{z.Addr()})
	release(t, acquire(t, l, "n"))
	reads, changes := metric(z, "zk_cnt_readlatency"), writes(t, z)
	const cycles = 10
	for range cycles {
		release(t, acquire(t, l, "n"))
	}
	require.Equal(t, 2*cycles, writes(t, z)-changes)
	require.Equal(t, reads, metric(z, "zk_cnt_readlatency"))
}
