package redlock

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/testserver"
)

// compete lets Lockers acquire and release one name all the time, until the test ends. The result counts the locks.
func compete(t *testing.T, e ensemble, lockers int) *atomic.Int64 {
	count := new(atomic.Int64)
	ctx, stop := context.WithCancel(context.Background())
	var running sync.WaitGroup
	for range lockers {
		l := dial(t, e.addrs())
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

// One node of three that hangs or is dead must not slow down a lock that many want. The waiters would stand in different
// queues, and the healthy nodes would wake a different one each.
func TestContendedLockWithASickNode(t *testing.T) {
	for what, disturb := range map[string]func(*testserver.Redis) (undo func()){
		"hangs":   func(s *testserver.Redis) func() { s.Pause(); return s.Resume },
		"is dead": func(s *testserver.Redis) func() { s.Kill(); return s.Restart },
	} {
		t.Run(what, func(t *testing.T) {
			if testing.Short() && what != "hangs" {
				t.Skip("long: make test-long runs it")
			}
			e := start(t, 3)
			count := compete(t, e, 8)
			rate := func() float64 {
				before, began := count.Load(), time.Now()
				<-time.After(time.Second)
				return float64(count.Load()-before) / time.Since(began).Seconds()
			}
			rate()                  // connections and scripts
			for try := 1; ; try++ { // other programs may slow down this machine at any moment
				healthy := rate()
				undo := disturb(e[2])
				sick := []float64{rate(), rate(), rate(), rate(), rate()}
				undo()
				t.Logf("%.0f locks/s, and with a sick node %.0f", healthy, sick)
				if slices.Min(sick[2:]) >= healthy/2 { // it takes a while until the waiters stand in different queues
					return
				}
				if try == 10 {
					t.Fatal("a sick node slows down the lock too much")
				}
			}
		})
	}
}

// If several processes try to get a free lock at the same moment, one of them must win. Otherwise a job that runs on
// whichever machine gets the lock does not run at all.
func TestSomebodyWinsAFreeLock(t *testing.T) {
	e := start(t, 3)
	rounds := 100
	if testing.Short() {
		rounds = 20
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
	e := start(t, 3)
	l := dial(t, e.addrs())
	lock := acquire(t, l, "x")
	e.eventuallyHeld(t, "x")
	e[0].Do("DEL", "fencelock/x") // now nodes 1 and 2 are its majority
	e[2].Pause()
	defer e[2].Resume()
	began := time.Now()
	release(t, lock)
	require.Less(t, time.Since(began), time.Second)
}

// Calls to a node that hangs must not pile up.
func TestHungNodeCostsFewGoroutines(t *testing.T) {
	e := start(t, 3)
	l := dial(t, e.addrs())
	ctx, stop := context.WithCancel(context.Background())
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	var count atomic.Int64
	for i := range 64 {
		running.Go(func() {
			for ctx.Err() == nil {
				if lock, err := l.Acquire(context.Background(), fmt.Sprint(i)); err == nil {
					_ = lock.Release(context.Background())
					count.Add(1)
				}
			}
		})
	}
	eventually(t, 3*generous, "it runs", func() bool { return count.Load() > 500 })
	e[2].Pause()
	defer e[2].Resume()
	most, before := 0, count.Load()
	for end := time.Now().Add(3 * time.Second); time.Now().Before(end); <-time.After(10 * time.Millisecond) {
		most = max(most, runtime.NumGoroutine())
	}
	t.Logf("%d locks in 3 s, and up to %d goroutines", count.Load()-before, most)
	require.Less(t, most, 2500)
}

// After MinToken, the tokens of a name are ahead of the clocks. The goroutines of a process must still pass the lock on.
func TestLocksArePassedOnWhileTokensAreAhead(t *testing.T) {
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
	for range 10 {
		running.Go(func() {
			for range 200 {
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
	e := start(t, 3)
	ahead := fencelock.Token(time.Now().Add(time.Hour).UnixMicro())
	lock := acquire(t, dial(t, e.addrs()), "x", fencelock.MinToken(ahead))
	e.eventuallyHeld(t, "x")
	release(t, lock)
	eventually(t, generous, "released everywhere", func() bool { return len(e.residue()) == 0 })
	e[0].Do("FLUSHALL") // this node is wiped
	e[1].Do("FLUSHALL") // and this one was not needed so far
	last := lock.Token()
	for range 20 {
		lock := acquire(t, dial(t, e.addrs(), NodeTimeout(generous)), "x") // it waits a tenth of that for the third node
		require.Greater(t, lock.Token(), last)
		last = lock.Token()
		release(t, lock)
	}
}
