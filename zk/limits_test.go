package zk_test

import (
	"context"
	"fmt"
	"math"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/zk"
)

// warningsOf returns the warnings of a Locker that is opened, used and closed.
func warningsOf(t *testing.T, addrs []string, use func(*zk.Locker), opts ...fencelock.Option) (texts []string) {
	t.Helper()
	l := open(t, addrs, append(opts, fencelock.Observe(func(_ context.Context, e fencelock.Event) {
		if e.Kind == fencelock.EventWarn {
			texts = append(texts, e.Err.Error())
		}
	}))...)
	use(l)
	require.NoError(t, l.Close(long(t))) // it waits for the observer
	return texts
}

func TestAChrootIsRefusedOrReported(t *testing.T) {
	addr := testserver.SharedZooKeeper(t).Addr()
	for _, addrs := range [][]string{{"a:2181/app"}, {"a/app"}, {"a:2181/app/", "[::1]:2181/app"}, {"a:2181,b:2181/app"}} {
		_, err := zk.New(addrs)
		require.ErrorContains(t, err, "chroot", addrs)
		require.ErrorContains(t, err, `Prefix("app/fencelock/")`, addrs)
	}
	_, err := zk.New([]string{"a:2181,b:2181"})
	require.ErrorContains(t, err, "strings.Split")

	c := client(t, addr)
	staysWhereItWas := func(l *zk.Locker) {
		lock := acquire(t, l, t.Name())
		require.Len(t, queue(t, c, t.Name()), 1)
		release(t, lock)
	}
	anyAddress := zk.Dialer(func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, addr)
	})
	host, port, err := net.SplitHostPort(addr)
	if host == "127.0.0.1" {
		host = "localhost" // so that the Locker has to look it up
	}
	require.NoError(t, err)
	for _, warnings := range [][]string{
		warningsOf(t, []string{net.JoinHostPort(host, port), addr + "/app"}, staysWhereItWas),
		warningsOf(t, []string{"a:2181/app"}, staysWhereItWas, anyAddress),
	} {
		require.Len(t, warnings, 1)
		require.Contains(t, warnings[0], `Prefix("app/fencelock/")`)
	}
	require.Empty(t, warningsOf(t, []string{"/run/zookeeper.sock"}, staysWhereItWas, anyAddress))
}

func TestAnAbsolutePrefixIsReported(t *testing.T) {
	z := testserver.SharedZooKeeper(t)
	c := client(t, z.Addr())
	livesAt := func(path string) func(*zk.Locker) {
		return func(l *zk.Locker) {
			lock := acquire(t, l, "n")
			nodes, _, err := c.Children(path)
			require.NoError(t, err)
			require.Len(t, nodes, 1)
			release(t, lock)
		}
	}
	warnings := warningsOf(t, one(z), livesAt("/%/shop/locks/n"), fencelock.Prefix("/shop/locks/"))
	require.Len(t, warnings, 1)
	require.Contains(t, warnings[0], "/%/shop/locks")
	require.Contains(t, warnings[0], `use the prefix "shop/locks/"`)
	require.Empty(t, warningsOf(t, one(z), livesAt("/shop/locks/n"), fencelock.Prefix("shop/locks/")))
}

func TestRepliesMayTakeATenthOfTheTTL(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	const ttl = 22 * time.Second
	z := testserver.SharedZooKeeper(t)
	testlock.Cycle(t, open(t, one(z)), t.Name()) // so that the test need not wait for the containers
	p := testserver.NewProxy(t, z.Addr())
	p.Delay(testserver.ToClient, ttl/10, 0)
	lock := acquire(t, open(t, []string{p.Addr()}, fencelock.TTL(ttl)), t.Name())
	start := time.Now()
	eventually(t, func() bool { return lock.Err() != nil || lock.Valid() > ttl/2-time.Since(start) }, "lost or renewed")
	release(t, lock)
	p.Delay(testserver.ToClient, 0, 0)
}

func TestLongDurationsWorkOrAreRefusedByName(t *testing.T) {
	z := testserver.SharedZooKeeper(t)
	const day = 24 * time.Hour
	other := open(t, one(z))
	for _, d := range []time.Duration{30 * day, 100 * 365 * day, math.MaxInt64} {
		_, err := zk.New(one(z), fencelock.TTL(d))
		require.ErrorContains(t, err, fmt.Sprintf("option TTL(%v) is too long", d.Truncate(time.Millisecond)))

		l, name := open(t, one(z)), fmt.Sprint(t.Name(), d)
		lock := acquire(t, other, name)
		got := wants(t, client(t, z.Addr()), l, name, fencelock.Wait(d), fencelock.Backoff(d, d))
		release(t, lock)
		release(t, receive(t, got))

		l = open(t, one(z), noHeartbeats)
		lock = acquire(t, l, name, fencelock.MinHold(d))
		release(t, lock)
		_, err = other.TryAcquire(long(t), name)
		require.ErrorIs(t, err, fencelock.ErrHeld)
		require.NoError(t, other.Break(long(t), name, lock.Token()))
		lease.RenewNow(lock) // Close waits until a heartbeat notices the Break
	}
}

func TestNoErrorRepeatsAHugeAddressOrScheme(t *testing.T) {
	t.Parallel()
	addr, huge := testserver.SharedZooKeeper(t).Addr(), strings.Repeat("x", 100_000)
	for _, separator := range []string{"/", ","} {
		_, err := zk.New([]string{addr + separator + huge})
		require.Error(t, err)
		require.Less(t, len(err.Error()), 1000)
	}

	l, err := zk.New([]string{addr}, zk.Auth(huge, nil))
	_, err = testlock.Open(t, l, err).TryAcquire(testlock.Long(t), "a")
	require.ErrorContains(t, err, "the authentication")
	require.Less(t, len(err.Error()), 1000)
}
