package torture

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// fault is something that was done, and undone at its end.
type fault struct {
	Kind   string
	Worker int    // whose, -1 if it concerns all
	Name   string // of the lock that it concerns, "" if of all
	From   time.Duration
	To     time.Duration
	// Excuses an overlap of holds: no lock that expires can prevent it.
	Excuses bool
	// Closes has the moments at which it may have closed the connections of a holder that finds that
	// out only with its next ping.
	Closes []time.Duration
}

// nemesis does one thing after the other, with a pause between for all to recover.
type nemesis struct {
	*rand.Rand
	t        *testing.T
	w        world
	ttl      time.Duration
	crew     *crew
	register *register
	open     func(servers []string, opts ...fencelock.Option) (locker, error)
	faults   []fault
	problems []problem // that it saw itself
}

// evil is a kind of fault. do says whom it concerns, and returns how it is healed,
// after so many TTLs, nil if there is nothing to be healed.
type evil struct {
	kind    string
	excuses bool
	most    float64
	do      func(f *fault) (heal func())
}

const nobody = -1

// evils are those that can be done to this world.
func (n *nemesis) evils() []evil {
	link := func(harm func(p *testserver.Proxy)) func(*fault) func() {
		return func(f *fault) func() {
			i, links := n.crew.any(n.Rand)
			f.Worker = i
			closing := func() {
				if n.w.pings {
					f.Closes = append(f.Closes, now())
				}
			}
			closing()
			for _, p := range links {
				harm(p)
			}
			return func() {
				closing()
				for _, p := range links {
					p.Delay(testserver.Both, 0, 0)
					p.Heal()
				}
			}
		}
	}
	server := func(harm, heal func(node)) func(*fault) func() {
		return func(*fault) func() {
			s := n.w.nodes[n.IntN(len(n.w.nodes))]
			if n.w.leader != nil && n.IntN(3) > 0 {
				s = n.w.leader()
			}
			harm(s)
			return func() { heal(s) }
		}
	}
	late := func(p *testserver.Proxy) {
		p.Freeze([]testserver.Direction{testserver.ToClient, testserver.ToServer}[n.IntN(2)])
	}
	all := []evil{
		{"worker-pause", true, 2, func(f *fault) (heal func()) {
			f.Worker, heal = n.crew.pauseHolder(n.Rand, n.register)
			return heal
		}},
		{"worker-kill", false, 0.5, func(f *fault) (heal func()) {
			f.Worker, heal = n.crew.kill(n.Rand)
			return heal
		}},
		{"server-pause", false, 1.2, server(node.Pause, node.Resume)},
		{"server-kill", n.w.session, 0.5, server(node.Kill, node.Restart)},
		{"link-cut", false, 1.2, link((*testserver.Proxy).Cut)},
		{"link-hole", false, 1.2, link(func(p *testserver.Proxy) { p.Drop(testserver.Both) })},
		{"replies-lost", false, 1.2, link(func(p *testserver.Proxy) { p.Drop(testserver.ToClient) })},
		{"link-late", false, 1.2, link(late)},
		{"link-slow", false, 1.2, link(func(p *testserver.Proxy) { p.Delay(testserver.Both, n.ttl/8, n.ttl/4) })},
	}
	more := func(kind string, there, excuses bool, f func()) {
		if there {
			all = append(all, evil{kind, excuses, 0, func(*fault) func() { f(); return nil }})
		}
	}
	record := func(kind string, f func(name string)) {
		if f != nil {
			all = append(all, evil{kind, true, 0, func(what *fault) func() {
				names := currentNames()
				what.Name = names[n.IntN(len(names))]
				f(what.Name)
				return nil
			}})
		}
	}
	more("clock-step", n.w.step != nil, n.w.wall, func() { n.w.step(n.ttl * time.Duration(1-2*n.IntN(2))) })
	more("forgetting", n.w.forget != nil, false, func() { n.w.forget(n.ttl / 2) })
	record("deletion", n.w.remove)
	record("reaping", n.w.reap)
	more("wipe", n.w.wipe != nil, true, n.w.wipe)
	more("amnesia", n.w.voters != nil, false, n.amnesia)
	more("failover", n.w.failover != nil, true, n.w.failover)
	more("planned-failover", n.w.planned != nil, false, n.w.planned)
	more("node-hang", n.w.redundant, false, n.hang)
	more("compaction", n.w.compact != nil, false, n.w.compact)
	more("termination", n.w.terminate != nil, n.w.session, n.w.terminate)
	return all
}

// rage goes on for so long at least, and until every kind has had so many turns, and
// at least one. Every kind has its turn before the first comes again. A full run may take
// twice as long to see a write fenced off, which takes some luck.
func (n *nemesis) rage(lasts time.Duration, turns int) {
	evils, full := n.evils(), turns > 0
	turns = max(turns, 1)
	var turn []evil
	for start := time.Now(); time.Since(start) < lasts || turns > 0 ||
		full && !n.register.hasRefused() && time.Since(start) < 2*lasts; {
		if len(turn) == 0 {
			turn = append(turn, evils...)
			n.Shuffle(len(turn), func(i, j int) { turn[i], turn[j] = turn[j], turn[i] })
		}
		e := turn[0]
		if turn = turn[1:]; len(turn) == 0 {
			turns--
		}
		f := fault{Kind: e.kind, Worker: nobody, Excuses: e.excuses, From: now()}
		if heal := e.do(&f); heal != nil {
			time.Sleep(time.Duration(float64(n.ttl) * e.most * (0.2 + 0.8*n.Float64())))
			heal()
		}
		f.To = now()
		n.faults = append(n.faults, f)
		time.Sleep(n.ttl / 4)
	}
}

// hang stops one node for some seconds while eight Lockers compete for one lock. The other nodes are a majority, so the lock
// must go on changing hands. Usually it does so many times a second. The bound is much higher, because the machine may be busy.
func (n *nemesis) hang() {
	granted := make(chan struct{}, 1)
	ctx, stop := context.WithCancel(context.Background())
	var lockers sync.WaitGroup
	defer lockers.Wait()
	defer stop()
	for range 8 {
		l, err := n.open(n.w.urls(n.w.addrs), fencelock.TTL(n.ttl))
		require.NoError(n.t, err)
		lockers.Go(func() {
			for ctx.Err() == nil {
				lock, err := l.Acquire(ctx, "contested")
				if err != nil {
					continue
				}
				select {
				case granted <- struct{}{}:
				default:
				}
				time.Sleep(time.Millisecond) // the work under the lock
				_ = lock.Release(context.WithoutCancel(ctx))
			}
			closing, cancel := context.WithTimeout(context.Background(), 20*time.Second)
			defer cancel()
			_ = l.Close(closing)
		})
	}
	for range 16 { // they take turns, so all of them are queueing by then
		select {
		case <-granted:
		case <-time.After(20 * time.Second):
			n.problems = append(n.problems, problem{"a contended lock changes hands", "no grant for 20s"})
			return
		}
	}

	node := n.w.nodes[n.IntN(len(n.w.nodes))]
	node.Pause()
	defer node.Resume() // before the Lockers are closed
	end := time.After(6 * n.ttl)
	for {
		select {
		case <-granted:
		case <-time.After(2 * n.ttl):
			n.problems = append(n.problems, problem{"a hung node does not stop the others", fmt.Sprintf("no grant for %v", 2*n.ttl)})
			return
		case <-end:
			return
		}
	}
}
