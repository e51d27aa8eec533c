package redlock

import (
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/locktest"
)

// The suite runs many cases at once, with short TTLs. Beside the other tests, they would starve.
func TestConformance(t *testing.T) {
	runConformance(t, open)
}

// runConformance runs the suite with Lockers that open returns.
func runConformance(t *testing.T, open func(testing.TB, []redis.UniversalClient, ...fencelock.Option) *Locker) {
	nodes := start(t, 3)
	var lockers sync.Map // those that are open
	locktest.Run(t, locktest.Backend{
		New: func(t testing.TB, opts ...fencelock.Option) locktest.Locker {
			l := open(t, clients(t, nodes.addrs()...), opts...)
			lockers.Store(l, nil)
			t.Cleanup(func() { lockers.Delete(l) })
			return l
		},
		Via: func(t testing.TB, opts ...fencelock.Option) (locktest.Locker, locktest.Link) {
			var far links
			var addrs []string
			for _, s := range nodes {
				p := testserver.NewProxy(t, s.Addr())
				far, addrs = append(far, p), append(addrs, p.Addr())
			}
			// Three trips of a slow link, of 35 % of the TTL each, must fit into NodeTimeout.
			return open(t, defaultClients(t, addrs...), append(opts, NodeTimeout(generous))...), far
		},
		Refused: func(t testing.TB, opts ...fencelock.Option) locktest.Locker {
			var addrs []string
			for range nodes {
				p := testserver.NewProxy(t, nodes[0].Addr())
				p.Cut()
				addrs = append(addrs, p.Addr())
			}
			return open(t, clients(t, addrs...), opts...)
		},
		Broken: func(t testing.TB, opts ...fencelock.Option) locktest.Locker {
			var all []redis.UniversalClient
			for _, s := range nodes {
				s.Do("ACL", "SETUSER", "reader", "on", ">secret", "~elsewhere*", "+@all")
				c := redis.NewClient(&redis.Options{Addr: s.Addr(), Username: "reader", Password: "secret", ReadTimeout: patience})
				t.Cleanup(func() { c.Close() })
				all = append(all, c)
			}
			l, err := New(all, withGenerousTimeout(opts)...)
			require.NoError(t, err)
			return l
		},
		Delete: func(_ testing.TB, name string) {
			for _, s := range nodes {
				s.Do("DEL", "fencelock/"+name)
			}
		},
		Residue: func(testing.TB) []string { return nodes.residue() },
		Commands: func(t testing.TB) int {
			// A call returns before its requests have reached the slowest node. The wait needs a limit,
			// because a subscription does not end by itself.
			ctx := within(t, time.Second)
			for l := range lockers.Range {
				_ = l.(*Locker).driver.wait(ctx)
			}
			return nodes.scriptCalls()
		},
		Worker: func(testing.TB) *exec.Cmd {
			return locktest.Self(nodesVar + "=" + strings.Join(nodes.addrs(), ","))
		},
		Queues:   true,
		Features: locktest.MinHold | locktest.Holder,
		Scope:    locktest.ScopeDriver,
		TTL:      2 * time.Second,
	})
}

// links is the connections of one Locker to all nodes.
type links []*testserver.Proxy

func (l links) Delay(d time.Duration) {
	for _, p := range l {
		p.Delay(testserver.ToClient, d, 0)
	}
}

func (l links) Jitter(most time.Duration) {
	for _, p := range l {
		p.Delay(testserver.Both, 0, most)
	}
}

func (l links) BlackHole() {
	for _, p := range l {
		p.Drop(testserver.Both)
	}
}

func (l links) Freeze() {
	for _, p := range l {
		p.Freeze(testserver.Both)
	}
}

func (l links) Cut() {
	for _, p := range l {
		p.Cut()
	}
}

func (l links) Heal() {
	for _, p := range l {
		p.Delay(testserver.Both, 0, 0)
		p.Heal()
	}
}
