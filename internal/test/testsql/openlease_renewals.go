package testsql

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/sqlkit"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// leader is a Locker of OpenLease behind a proxy. It holds one lock, which only renew renews.
type leader struct {
	Locker
	t        *testing.T
	proxy    *testserver.Proxy
	lock     fencelock.Lock
	renewals chan error
}

func newLeader(t *testing.T, proxy *testserver.Proxy, open OpenLease) *leader {
	l := &leader{t: t, proxy: proxy, renewals: make(chan error, 1)}
	opened, err := open(proxy.Addr(), fencelock.TTL(time.Hour),
		fencelock.Observe(func(_ context.Context, e fencelock.Event) {
			if e.Kind == fencelock.EventRenew {
				l.renewals <- e.Err
			}
		}))
	l.Locker = testlock.Open(t, opened, err)
	l.lock = testlock.Acquire(t, l, t.Name())
	return l
}

// renew renews the lock, and ends the test unless that succeeds.
func (l *leader) renew() {
	l.t.Helper()
	lease.RenewNow(l.lock)
	testlock.Eventually(l.t, func() bool { return len(l.renewals) > 0 }, "the renewal has its result")
	require.NoError(l.t, <-l.renewals)
}

// crowd keeps so many requests under way until the test ends, and counts their results.
func (l *leader) crowd(callers int) (answered *atomic.Int64) {
	answered = new(atomic.Int64)
	var all sync.WaitGroup
	l.t.Cleanup(all.Wait)
	for range callers {
		all.Go(func() {
			for ctx := l.t.Context(); ctx.Err() == nil; answered.Add(1) {
				_, _ = l.Status(ctx, "crowd")
			}
		})
	}
	return answered
}

// runRenewals tests that the other requests of a Locker cannot starve its renewals.
func runRenewals(t *testing.T, addr string, open OpenLease) {
	t.Run("RenewalsOvertakeOtherRequests", func(t *testing.T) {
		const callers = 1000
		l := newLeader(t, testserver.NewProxy(t, addr), open)
		l.proxy.Delay(testserver.ToClient, 100*time.Millisecond, 0)
		answered := l.crowd(callers)
		testlock.Eventually(t, func() bool { return answered.Load() > 8 }, "the pool is busy")
		before := answered.Load()
		for range 3 { // one could be lucky, because database/sql serves in random order
			l.renew()
		}
		require.Less(t, answered.Load()-before, int64(callers/2))
	})
	t.Run("RenewsWhileAllFourConnectionsAreSilent", func(t *testing.T) {
		silent := testserver.NewProxy(t, addr)
		l := newLeader(t, testserver.NewProxy(t, silent.Addr()), open)
		silent.Freeze(testserver.Both)
		defer silent.Heal()
		answered := l.crowd(2 * sqlkit.OwnConnections)
		testlock.Eventually(t, func() bool { return silent.Conns() >= sqlkit.OwnConnections }, "the pool is full")
		l.proxy.RetargetNew(addr)
		l.renew()
		require.Zero(t, answered.Load(), "the renewal has waited until a login gave up")
	})
	for name, fault := range map[string]func(*testserver.Proxy){
		"Refused": (*testserver.Proxy).Cut,
		"Silent":  func(p *testserver.Proxy) { p.Freeze(testserver.Both) },
	} {
		t.Run("ARenewalBesideABusyPoolOutlivesA"+name+"Login", func(t *testing.T) {
			first, broken := testserver.NewProxy(t, addr), testserver.NewProxy(t, addr)
			l := newLeader(t, testserver.NewProxy(t, first.Addr()), open)
			first.Freeze(testserver.Both)
			l.crowd(sqlkit.OwnConnections)
			testlock.Eventually(t, func() bool { return first.Conns() == sqlkit.OwnConnections }, "the pool is full")
			fault(broken)
			defer broken.Heal()
			l.proxy.RetargetNew(broken.Addr())
			defer l.proxy.RetargetNew(addr)
			defer time.AfterFunc(1500*time.Millisecond, first.Heal).Stop() // after it has asked the spare pool
			l.renew()
		})
	}
}

// RunLoad tests that a Locker of OpenLease keeps its locks under load, with its real timers.
func RunLoad(t *testing.T, addr string, open OpenLease) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	via := func(t *testing.T, ttl time.Duration) (Locker, testserver.Link) {
		link := testserver.Link{Proxy: testserver.NewProxy(t, addr)}
		l, err := open(link.Addr(), fencelock.TTL(ttl))
		return testlock.Open(t, l, err), link
	}
	t.Run("ManyDistantCallers", func(t *testing.T) {
		const ttl = 3 * time.Second
		l, link := via(t, ttl)
		other, _ := via(t, time.Hour)
		held, taken := testlock.Leaders(t, l, t.Name()), make([]string, 20)
		for i := range taken {
			taken[i] = testlock.Acquire(t, other, fmt.Sprint(t.Name(), "-taken-", i)).Name()
		}
		link.Delay(20 * time.Millisecond)
		defer link.Delay(0)
		ctx, end := testlock.Bulk(t), time.Now().Add(5*ttl)
		nothing := func(context.Context, fencelock.Token) error { return nil }
		var callers sync.WaitGroup
		for caller := range 200 {
			callers.Go(func() {
				for n := caller; time.Now().Before(end); n++ {
					name := fmt.Sprint(t.Name(), "-free-", caller, "-", n)
					if n%10 == 0 {
						name = taken[caller%len(taken)]
					}
					_ = fencelock.WithLock(ctx, l, name, nothing, fencelock.Wait(ttl)) // only load
				}
			})
		}
		callers.Wait()
		testlock.RequireHeld(t, held)
	})
	var spells sync.WaitGroup // they mostly wait, and t.Parallel would run too few at once
	defer spells.Wait()
	spell := func(reply time.Duration, callsPerSecond int) {
		spells.Go(func() {
			t.Run(fmt.Sprint("ASlowSpellWithRepliesOf", reply), func(t *testing.T) {
				const ttl = 45 * time.Second
				l, link := via(t, ttl)
				testlock.SlowSpell{Locker: l, TTL: ttl, Delay: link.Delay}.RunAt(t, reply, callsPerSecond)
			})
		})
	}
	spells.Go(func() {
		t.Run("QuietLeadersKeepOneConnectionOnASlowServer", func(t *testing.T) {
			runQuietLeaders(t, testserver.NewProxy(t, addr), open)
		})
	})
	spell(200*time.Millisecond, 50)
	for range 4 { // one Locker could be lucky, because database/sql serves in random order
		spell(time.Second, 20)
	}
}

// runQuietLeaders lets the pool's ping of an idle connection take longer than a renewal waits
// before it hedges.
func runQuietLeaders(t *testing.T, proxy *testserver.Proxy, open OpenLease) {
	const leaders = 30
	var renewed atomic.Int64
	count := fencelock.Observe(func(_ context.Context, e fencelock.Event) {
		if e.Kind == fencelock.EventRenew && e.Err == nil {
			renewed.Add(1)
		}
	})
	for i := range leaders {
		l, err := open(proxy.Addr(), fencelock.TTL(45*time.Second), count)
		testlock.Acquire(t, testlock.Open(t, l, err), fmt.Sprint(t.Name(), i))
	}
	proxy.Delay(testserver.ToClient, 1200*time.Millisecond, 0)
	defer proxy.Delay(testserver.ToClient, 0, 0)
	require.Eventually(t, func() bool { return renewed.Load() >= 2*leaders },
		2*time.Minute, 100*time.Millisecond, "each lock is renewed twice")
	require.Equal(t, leaders, proxy.Conns())
}
