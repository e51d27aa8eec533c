package redlock

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// compete lets Lockers acquire and release one name all the time, until the test ends. The result counts the locks.
func compete(t *testing.T, e ensemble, lockers int) *atomic.Int64 {
	count := new(atomic.Int64)
	ctx, stop := context.WithCancel(context.Background())
	var running sync.WaitGroup
	for range lockers {
		l := open(t, defaultClients(t, e.addrs()...), NodeTimeout(defaultTimeout))
		running.Go(func() {
			for ctx.Err() == nil {
				if lock, err := l.Acquire(ctx, "x"); err == nil { // on a busy machine, even healthy nodes may answer too late
					count.Add(1)
					_ = lock.Release(context.Background())
				}
			}
		})
	}
	t.Cleanup(func() { stop(); running.Wait() })
	return count
}

// One node of three that hangs or is dead must not make a lock that many want expensive. If the
// waiters stood in different queues, the healthy nodes would wake a different one each, and every
// hand-over would take several rounds.
func TestContendedLockWithASickNode(t *testing.T) {
	t.Parallel()
	for what, disturb := range map[string]func(*testserver.Redis) (undo func()){
		"hangs":   func(s *testserver.Redis) func() { s.Pause(); return s.Resume },
		"is dead": func(s *testserver.Redis) func() { s.Kill(); return s.Restart },
	} {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			e := start(t, 3)
			const lockers = 8
			count := compete(t, e, lockers)
			// await waits for that many locks. It returns how slow the machine was meanwhile, as the
			// mean time to connect and PING.
			await := func(locks int64) (roundTrip time.Duration) {
				end, pings := count.Load()+locks, 0
				var total time.Duration
				require.Eventually(t, func() bool {
					sent := time.Now()
					_, err := e[pings%2].Try("PING")
					total, pings = total+time.Since(sent), pings+1
					return err == nil && count.Load() >= end
				}, 6*generous, 10*time.Millisecond, "the lock changes hands")
				return total / time.Duration(pings)
			}
			await(20) // connections and scripts
			defer disturb(e[2])()
			await(50) // until the Lockers have noticed it
			locks, calls := count.Load(), e[:2].scriptCalls()
			roundTrip := await(100)
			handOver := 2 * roundTrip // a release and an attempt
			perLock := float64(e[:2].scriptCalls()-calls) / 2 / float64(count.Load()-locks)
			polls := lockers * float64(handOver) / float64(shortestPoll)
			t.Logf("%.1f calls to each healthy node for each lock, up to %.1f polls", perLock, polls)
			// A lock takes three: an attempt that is queued, one that is granted, and a release. Each
			// split vote adds two. On a slow machine, the waiters also poll between their turns.
			require.Less(t, perLock, 5+polls)
		})
	}
}

// If several processes try to get a free lock at the same moment, one of them must win. Otherwise a job that runs on
// whichever machine gets the lock does not run at all.
func TestSomebodyWinsAFreeLock(t *testing.T) {
	t.Parallel()
	e := start(t, 3)
	rounds := 100
	if testing.Short() {
		rounds = 10
	}
	for _, contenders := range []int{3, 5, 10} {
		t.Run(fmt.Sprint(contenders), func(t *testing.T) {
			var lockers []*Locker
			for range contenders {
				l, proxies := viaProxies(t, e)
				release(t, acquire(t, l, "warm"))
				proxies.Jitter(time.Millisecond)
				lockers = append(lockers, l)
			}
			nobody := 0
			var slowest time.Duration
			for range rounds {
				locks := make([]fencelock.Lock, contenders)
				var running sync.WaitGroup
				began := time.Now()
				for i, l := range lockers {
					running.Go(func() {
						var err error
						if locks[i], err = l.TryAcquire(within(t, generous), "x"); err != nil && !errors.Is(err, fencelock.ErrHeld) {
							t.Error(err)
						}
					})
				}
				running.Wait()
				slowest = max(slowest, time.Since(began))
				winners := 0
				for _, lock := range locks {
					if lock != nil {
						winners++
						release(t, lock)
					}
				}
				require.LessOrEqual(t, winners, 1)
				if winners == 0 {
					nobody++
				}
			}
			require.Zero(t, nobody, "rounds of %d in which nobody won", rounds)
			t.Logf("the slowest round took %v", slowest)
		})
	}
}

// A release must not wait for a node that hangs, if a majority has answered.
func TestReleaseDoesNotWaitForAHungNodeOfItsMajority(t *testing.T) {
	t.Parallel()
	e := start(t, 3)
	l := dialWithoutTimeouts(t, e.addrs())
	lock := acquire(t, l, "x")
	e.eventuallyHeld(t, "x")
	e[0].Do("DEL", "fencelock/x") // now nodes 1 and 2 are its majority
	defer hang(t, e[2], l.driver.nodes[2])()
	release(t, lock)
}

// hang pauses a server, and tells its node that it has been silent for long.
func hang(t *testing.T, s *testserver.Redis, n *node) (resume func()) {
	require.NoError(t, n.Wait(within(t, generous)))
	s.Pause()
	n.mu.Lock()
	defer n.mu.Unlock()
	n.silentSince, n.lastEnd = time.Now().Add(-n.driver.timeout), time.Now()
	return s.Resume
}

// Calls to a node that hangs must not pile up, because each takes a goroutine.
func TestHungNodeCostsFewGoroutines(t *testing.T) {
	t.Parallel()
	e := start(t, 3)
	l := dialWithoutTimeouts(t, e.addrs(), fencelock.Holder(""))
	n := l.driver.nodes[2]
	defer hang(t, e[2], n)()
	for range maxInFlight { // each takes two calls
		release(t, acquire(t, l, "x"))
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	require.Less(t, n.inFlight, maxInFlight*3/2)
}

// After MinToken, the tokens of a name are ahead of the clocks. The goroutines of a process must still pass the lock on.
func TestLocksArePassedOnWhileTokensAreAhead(t *testing.T) {
	t.Parallel()
	e := start(t, 3)
	var passed, granted atomic.Int64
	l := dial(t, e.addrs(), fencelock.Observe(func(_ context.Context, ev fencelock.Event) {
		switch {
		case ev.Kind != fencelock.EventAcquire || ev.Name != "x":
		case ev.Passed:
			passed.Add(1)
		default:
			granted.Add(1)
		}
	}))
	ahead := fencelock.Token(time.Now().Add(time.Hour).UnixMicro())
	release(t, acquire(t, l, "x", fencelock.MinToken(ahead)))
	var running sync.WaitGroup
	var rounds atomic.Int64 // shared, or a straggler would finish with nobody to pass the lock to
	for range 10 {
		running.Go(func() {
			for rounds.Add(1) <= 1000 {
				lock := acquire(t, l, "x")
				if lock.Token() <= ahead {
					t.Errorf("token %d after %d", lock.Token(), ahead)
				}
				release(t, lock)
			}
		})
	}
	running.Wait()
	require.NoError(t, l.Close(within(t, generous))) // waits for all events
	require.Greater(t, passed.Load(), 10*granted.Load())
}

// A node that has lost its memory accepts tokens that are too low. If another node of the majority did not take part in
// the last grant either, only the third one knows better.
func TestTokensRiseAfterANodeWasWiped(t *testing.T) {
	t.Parallel()
	e := start(t, 3)
	ahead := fencelock.Token(time.Now().Add(time.Hour).UnixMicro())
	lock := acquire(t, dial(t, e.addrs()), "x", fencelock.MinToken(ahead))
	e.eventuallyHeld(t, "x")
	release(t, lock)
	testlock.Eventually(t, func() bool { return len(e.residue()) == 0 }, "released everywhere")
	e[0].Do("FLUSHALL") // this node is wiped
	e[1].Do("FLUSHALL") // and this one was not needed so far
	last := lock.Token()
	for range 5 {
		lock := acquire(t, dialWithoutTimeouts(t, e.addrs()), "x") // it waits for the third node
		require.Greater(t, lock.Token(), last)
		last = lock.Token()
		release(t, lock)
	}
}
