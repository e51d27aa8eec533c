package zk_test

import (
	"context"
	"flag"
	"net"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	gozk "github.com/go-zookeeper/zk"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/locktest"
	"github.com/fencelock/fencelock/zk"
)

// addrEnv tells a worker process where the servers are.
const addrEnv = "FENCELOCK_ZK_TEST_ADDR"

func TestMain(m *testing.M) {
	locktest.Work(func(opts ...fencelock.Option) (locktest.Locker, error) {
		return zk.New(strings.Split(os.Getenv(addrEnv), ","), opts...)
	})
	// Most tests wait for a server, so more of them can run at a time than there are processors.
	_ = flag.Set("test.parallel", "12")
	registerWorkers()
	testserver.Main(m)
}

// These fail the test if they cannot; see testlock.
var (
	long       = testlock.Long
	acquire    = testlock.Acquire
	release    = testlock.Release
	receive    = testlock.Receive
	eventually = testlock.Eventually
)

// open returns a Locker that is closed with the test.
func open(t testing.TB, addrs []string, opts ...fencelock.Option) *zk.Locker {
	t.Helper()
	l, err := zk.New(addrs, opts...)
	return testlock.Open(t, l, err)
}

// briefTTL is for tests that wait for a timer of a waiter, which lease.RenewNow cannot trigger. A
// heartbeat may take a fifth of it, which outlasts a stall of four seconds.
const briefTTL = 24 * time.Second

// expiringTTL is for tests that wait until a session expires. Its holder is notified after half of
// it, so that comes first even after a stall of four seconds.
const expiringTTL = 12 * time.Second

// patient is for tests that count sessions or connections. A Locker waits two seconds for a new
// session, so in a stall it would ask for another one, and leave the first on the server.
var patient = zk.Dialer(func(_ context.Context, _, addr string) (net.Conn, error) {
	return testserver.DialZooKeeperPatiently(addr)
})

// openPatient is open with the option patient.
func openPatient(t testing.TB, z *testserver.ZooKeeper, opts ...fencelock.Option) *zk.Locker {
	t.Helper()
	return open(t, one(z), append(opts, patient)...)
}

func lost(t testing.TB, lock fencelock.Lock) *fencelock.LostError {
	t.Helper()
	return testlock.Lost(t, lock, 20*time.Second)
}

// wants starts an Acquire in the background and returns when it is in the queue
// behind others that are there.
func wants(t testing.TB, c *gozk.Conn, l fencelock.Locker, name string, opts ...fencelock.Option) <-chan testlock.Result {
	t.Helper()
	return testlock.Want(t, func() int { return len(queue(t, c, name)) }, l, name, opts...)
}

// client returns a client of the test's own, to look at the servers without the tested Locker.
func client(t testing.TB, addrs ...string) *gozk.Conn {
	t.Helper()
	var latest atomic.Pointer[net.Conn]
	dial := func(network, addr string, _ time.Duration) (net.Conn, error) {
		conn, err := net.DialTimeout(network, addr, 30*time.Second)
		if err == nil {
			latest.Store(&conn)
		}
		return conn, err
	}
	c, events, err := gozk.Connect(addrs, 20*time.Second, gozk.WithLogger(silent{}), gozk.WithDialer(dial))
	require.NoError(t, err)
	t.Cleanup(func() {
		c.Close()
		// A server that is starting may never answer a client that connects again. Even after
		// Close, the client would wait two minutes for that answer.
		for open := true; open; {
			select {
			case _, open = <-events:
			case <-time.After(time.Second):
				if conn := latest.Load(); conn != nil {
					(*conn).Close()
				}
			}
		}
	})
	return c
}

type silent struct{}

func (silent) Printf(string, ...any) {}

func parent(name string) string { return zk.Parent("fencelock/", name) }

// queue lists the children of a name's node, sorted.
func queue(t testing.TB, c *gozk.Conn, name string) []string {
	t.Helper()
	children, _, err := c.Children(parent(name))
	if err == gozk.ErrNoNode {
		return nil
	}
	require.NoError(t, err)
	slices.SortFunc(children, func(a, b string) int {
		return strings.Compare(a[max(0, len(a)-10):], b[max(0, len(b)-10):])
	})
	return children
}

// empty waits until nothing of ours is left in the queue of a name.
func empty(t testing.TB, c *gozk.Conn, name string) {
	t.Helper()
	eventually(t, func() bool { _, n := zk.FirstOf(queue(t, c, name)); return n == 0 }, "no node of ours is left")
}
