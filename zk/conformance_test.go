package zk_test

import (
	"errors"
	"os/exec"
	"strconv"
	"strings"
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

func TestConformance(t *testing.T) {
	t.Parallel()
	z := testserver.StartZooKeeper(t, testserver.NoReaping)
	conform(t, []string{z.Addr()}, func() *testserver.ZooKeeper { return z })
}

func TestConformanceOfAnEnsemble(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	e := testserver.ZooKeeperEnsemble(t, testserver.NoReaping)
	conform(t, e.Addrs(), e.Leader) // it may change on a machine that is busy enough
}

func conform(t *testing.T, addrs []string, leader func() *testserver.ZooKeeper) {
	broken := testserver.SharedZooKeeper(t)
	forbidden := forbid(t, broken)
	open := func(t testing.TB, addrs []string, opts []fencelock.Option) locktest.Locker {
		l, err := zk.New(addrs, opts...)
		if err != nil {
			t.Fatal(err)
		}
		return l
	}
	for _, addr := range addrs {
		warmUp(t, addr)
	}
	locktest.Run(t, locktest.Backend{
		Queues:   true,
		Scope:    locktest.ScopeDriver,
		Features: locktest.MinHold | locktest.Holder | locktest.Shared,
		New:      func(t testing.TB, opts ...fencelock.Option) locktest.Locker { return open(t, addrs, opts) },
		Via: func(t testing.TB, opts ...fencelock.Option) (locktest.Locker, locktest.Link) {
			var via links
			for _, addr := range addrs {
				via = append(via, testserver.NewProxy(t, addr))
			}
			return open(t, via.addrs(), opts), via
		},
		Refused: func(t testing.TB, opts ...fencelock.Option) locktest.Locker {
			p := testserver.NewProxy(t, addrs[0])
			p.Cut()
			return open(t, []string{p.Addr()}, opts)
		},
		Broken: func(t testing.TB, opts ...fencelock.Option) locktest.Locker {
			return open(t, one(broken), append([]fencelock.Option{forbidden}, opts...))
		},
		Delete: func(t testing.TB, name string) {
			c, events, err := gozk.Connect(addrs, 20*time.Second, gozk.WithLogger(silent{}))
			require.NoError(t, err)
			defer func() {
				c.Close()
				for range events {
				}
			}()
			children, _, err := c.Children(parent(name))
			require.NoError(t, err)
			if first, _ := zk.FirstOf(children); first != "" { // or the session has expired in a stall
				if err = c.Delete(parent(name)+"/"+first, -1); !errors.Is(err, gozk.ErrNoNode) {
					require.NoError(t, err)
				}
			}
		},
		Residue: func(testing.TB) []string {
			// If the reply that opens a session is lost, nobody knows its password, so nobody can
			// close it. It has no connection and no node, and ends after its TTL.
			var left []string
			connections := leader().Ask("cons")
			for _, id := range leader().Sessions() {
				if strings.Contains(connections, "sid="+id+",") {
					left = append(left, "session "+id)
				}
			}
			return append(left, leader().Ephemerals()...)
		},
		Commands: func(t testing.TB) int {
			return writes(t, leader()) - metric(leader(), "zk_cnt_close_session_prep_time")
		},
		TTL:      3 * time.Second, // a lock lasts half of it
		FixedTTL: true,
		Worker:   func(testing.TB) *exec.Cmd { return locktest.Self(addrEnv + "=" + strings.Join(addrs, ",")) },
	})
}

// warmUp makes a new server load and compile what locks need. Beside other work, that can delay its
// replies by more than the second that the suite's short locks can spare.
func warmUp(t *testing.T, addr string) {
	var lockers [2]*zk.Locker
	for i := range lockers {
		l, err := zk.New([]string{addr})
		lockers[i] = testlock.Open(t, l, err)
	}
	for i := range 100 {
		name := strconv.Itoa(i)
		lock := testlock.Acquire(t, lockers[0], name)
		_, err := lockers[1].Acquire(testlock.Long(t), name, fencelock.Wait(2*time.Millisecond))
		require.Error(t, err)
		_, err = lockers[1].Status(testlock.Long(t), name)
		require.NoError(t, err)
		testlock.Release(t, lock)
	}
	for _, l := range lockers {
		require.NoError(t, l.Close(testlock.Long(t)))
	}
}

// forbid returns a prefix under which nobody may lock.
func forbid(t testing.TB, z *testserver.ZooKeeper) fencelock.Option {
	prefix := testserver.Prefix(t)
	_, err := client(t, z.Addr()).Create("/"+strings.TrimSuffix(prefix, "/"), nil, gozk.FlagPersistent, gozk.WorldACL(gozk.PermRead))
	require.NoError(t, err)
	return fencelock.Prefix(prefix)
}

// writes is the number of changes so far, those of sessions among them.
func writes(t testing.TB, z *testserver.ZooKeeper) int {
	for line := range strings.Lines(z.Ask("srvr")) {
		if hex, ok := strings.CutPrefix(line, "Zxid: 0x"); ok {
			zxid, err := strconv.ParseInt(strings.TrimSpace(hex), 16, 64)
			require.NoError(t, err)
			return int(zxid & 0xffffffff)
		}
	}
	t.Fatal("no zxid")
	return 0
}

// metric reads a number that a server keeps, 0 if it does not yet.
func metric(z *testserver.ZooKeeper, name string) int {
	n, _ := strconv.ParseFloat(field(z.Ask("mntr"), name), 64)
	return int(n)
}

// field returns the value of one line of a server's answer.
func field(answer, name string) string {
	for line := range strings.Lines(answer) {
		if f := strings.Fields(line); len(f) == 2 && f[0] == name {
			return f[1]
		}
	}
	return ""
}

// links are the ways to all members of an ensemble.
type links []*testserver.Proxy

func (l links) addrs() (addrs []string) {
	for _, p := range l {
		addrs = append(addrs, p.Addr())
	}
	return addrs
}

func (l links) each(f func(*testserver.Proxy)) {
	for _, p := range l {
		f(p)
	}
}

func (l links) Delay(d time.Duration) {
	l.each(func(p *testserver.Proxy) { p.Delay(testserver.ToClient, d, 0) })
}
func (l links) Jitter(m time.Duration) {
	l.each(func(p *testserver.Proxy) { p.Delay(testserver.Both, 0, m) })
}
func (l links) BlackHole() { l.each(func(p *testserver.Proxy) { p.Drop(testserver.Both) }) }
func (l links) Freeze()    { l.each(func(p *testserver.Proxy) { p.Freeze(testserver.Both) }) }
func (l links) Cut()       { l.each((*testserver.Proxy).Cut) }
func (l links) Heal() {
	l.each((*testserver.Proxy).Heal)
	l.each(func(p *testserver.Proxy) { p.Delay(testserver.Both, 0, 0) })
}
