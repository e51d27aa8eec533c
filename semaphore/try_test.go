package semaphore

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/option"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/mem"
)

const trip = time.Millisecond

// fill takes the slots of "a" one by one.
func fill(t *testing.T, l fencelock.Locker, n int) (locks []fencelock.Lock) {
	for i := range n {
		lock, err := l.TryAcquire(t.Context(), slot("a", i))
		require.NoError(t, err)
		locks = append(locks, lock)
	}
	return locks
}

func distant(t *testing.T, server *mem.Server, opts ...fencelock.Option) *mem.Locker {
	l := open(t, server, opts...)
	l.Link().Delay(trip)
	return l
}

func TestAFullSemaphoreRefusesInFewRoundTrips(t *testing.T) {
	for n, trips := range map[int]time.Duration{1: 1, 2: 2, 10: 2, 101: 2, 102: 3, 1000: 11} {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server := mem.NewServer()
				taken := fill(t, open(t, server), n)
				s := New(distant(t, server), n)
				start := time.Now()
				_, err := s.TryAcquire(t.Context(), "a")
				require.Equal(t, &fencelock.HeldError{Name: "a"}, err)
				require.Equal(t, trips*trip, time.Since(start))

				for range 10 {
					i := rand.N(n)
					require.NoError(t, taken[i].Release(t.Context()))
					start = time.Now()
					taken[i], err = s.TryAcquire(t.Context(), "a")
					require.NoError(t, err)
					require.Equal(t, slot("a", i), taken[i].Name())
					require.LessOrEqual(t, time.Since(start), (trips+1)*trip)
				}
			})
		})
	}
}

func TestAWaiterFindsTheOnlyFreeSlotWithoutAttempts(t *testing.T) {
	for n, pauses := range map[int]time.Duration{20: 1, 500: 5, 2000: 15} {
		synctest.Test(t, func(t *testing.T) {
			server := mem.NewServer()
			taken := fill(t, open(t, server), n)
			var events atomic.Int32
			s := New(distant(t, server, fencelock.Observe(func(context.Context, fencelock.Event) { events.Add(1) })), n)
			for _, lock := range taken[:5] {
				events.Store(0)
				got := acquireAsync(t.Context(), s)
				time.Sleep(time.Second)
				require.Less(t, events.Load(), int32(10))
				start := time.Now()
				require.NoError(t, lock.Release(t.Context()))
				require.NoError(t, (<-got).err)
				require.Less(t, time.Since(start), pauses*(maxPause+5*trip), "%d slots", n)
			}
		})
	}
}

func TestAWaiterBehindAWrapperSoonFindsTheOnlyFreeSlot(t *testing.T) {
	for _, n := range []int{11, 101, 500} {
		synctest.Test(t, func(t *testing.T) {
			server := mem.NewServer()
			s := New(struct{ fencelock.Locker }{open(t, server)}, n)
			for _, lock := range fill(t, open(t, server), n)[:10] {
				got := acquireAsync(t.Context(), s, fencelock.Wait(3*time.Second))
				time.Sleep(time.Second)
				require.NoError(t, lock.Release(t.Context()))
				require.NoError(t, (<-got).err, "%d slots", n)
			}
		})
	}
}

// Each cycle of polls must take the slots in the same order, or one of them waits for two cycles.
func TestAWaiterBehindAWrapperChecksEachSlotInTime(t *testing.T) {
	for _, n := range []int{20, 45, 90} {
		synctest.Test(t, func(t *testing.T) {
			server := mem.NewServer()
			s := New(struct{ fencelock.Locker }{open(t, server)}, n)
			for _, lock := range fill(t, open(t, server), n) {
				got := acquireAsync(t.Context(), s)
				time.Sleep(time.Second + rand.N(3*time.Second))
				require.NoError(t, lock.Release(t.Context()))
				freed := time.Now()
				require.NoError(t, (<-got).err)
				require.LessOrEqual(t, time.Since(freed), maxRounds*maxPause, "%d slots", n)
			}
		})
	}
}

// blind makes the looks of a Locker rule nothing out, as on a replica.
func blind(o *option.Set) {
	o.Look.Free = func(_ context.Context, _ string, names []string) ([]string, bool) { return names, false }
}

func TestAWaiterWhoseLooksTellNothingMakesOnlyItsUsualAttempts(t *testing.T) {
	for n, perSecond := range map[int]int{20: 30, 3000: 340} {
		synctest.Test(t, func(t *testing.T) {
			server := mem.NewServer()
			for i := range n {
				server.Steal(slot("a", i), time.Hour)
			}
			var attempts atomic.Int32
			count := func(o *option.Set) {
				if o.Look.For != nil { // the engine applies the options, once for each attempt
					attempts.Add(1)
				}
			}
			acquireAsync(t.Context(), New(open(t, server), n), blind, count)
			time.Sleep(time.Second)
			attempts.Store(0)
			time.Sleep(3 * time.Second)
			require.InEpsilon(t, 3*perSecond, attempts.Load(), 0.1)
		})
	}
}

func TestTheLooksOfAWaiterAreFew(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const n = 3000
		server := mem.NewServer()
		for i := range n {
			server.Steal(slot("a", i), time.Hour)
		}
		var requests atomic.Int32
		count := func(o *option.Set) {
			requests.Add(1)
			look := o.Look.Free
			o.Look.Free = func(ctx context.Context, scope string, names []string) ([]string, bool) {
				requests.Add(1)
				return look(ctx, scope, names)
			}
		}
		acquireAsync(t.Context(), New(open(t, server), n), count)
		time.Sleep(time.Second)
		requests.Store(0)
		time.Sleep(time.Second)
		require.InDelta(t, 20, requests.Load(), 4)
	})
}

// Otherwise the alert FencelockAcquireFails would take the timeouts of its waiters for an outage.
func TestAnObserverSeesARefusalForEachCallOfAFullSemaphore(t *testing.T) {
	for _, heldHere := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			var refusals, failures atomic.Int32
			server := mem.NewServer()
			l := distant(t, server, fencelock.Observe(func(_ context.Context, e fencelock.Event) {
				switch {
				case e.Err == nil || e.Abandoned:
				case errors.Is(e.Err, fencelock.ErrHeld):
					refusals.Add(1)
				default:
					failures.Add(1)
				}
			}))
			holder := l
			if !heldHere {
				holder = open(t, server)
			}
			fill(t, holder, 50)
			require.Equal(t, 100, overlappingCalls(t, New(l, 50)))
			synctest.Wait()
			require.GreaterOrEqual(t, refusals.Load(), int32(100))
			require.Zero(t, failures.Load())
		})
	}
}

func TestSlotsOfThisProcessNeedNoRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := open(t, mem.NewServer())
		fill(t, l, 100)
		l.Link().Delay(trip)
		start := time.Now()
		_, err := New(l, 100).TryAcquire(t.Context(), "a")
		require.ErrorIs(t, err, fencelock.ErrHeld)
		require.Zero(t, time.Since(start))
	})
}

// The first attempt tells a waiter its Wait, so it is made even for a slot that is known to be held.
func TestWaitEndsIfThisProcessHasAllSlots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := open(t, mem.NewServer())
		fill(t, l, 10)
		acquireAsync(t.Context(), New(l, 10), fencelock.Wait(time.Hour))
		synctest.Wait()
		start := time.Now()
		_, err := New(l, 10).Acquire(t.Context(), "a", fencelock.Wait(time.Second))
		require.ErrorIs(t, err, fencelock.ErrHeld)
		require.Equal(t, time.Second, time.Since(start))
	})
}

// Without a limit, the looks of 2,000 callers delay the renewals of other locks until they are lost.
func TestACrowdNeitherSendsALookEachNorWaitsForATurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		look := testlock.LookOf(t, distant(t, mem.NewServer()))
		for range 2 {
			var unsent atomic.Int32
			for range 2000 {
				go func() {
					if free, answered := look("a", "b"); len(free) == 2 && !answered {
						unsent.Add(1)
					}
				}()
			}
			synctest.Wait()
			require.EqualValues(t, 2000-64, unsent.Load())
			time.Sleep(2 * trip)
		}
	})
}

// tenant inherits all methods of its Locker, but has other locks.
type tenant struct{ *mem.Locker }

func (l tenant) TryAcquire(ctx context.Context, name string, opts ...fencelock.Option) (fencelock.Lock, error) {
	return l.Locker.TryAcquire(ctx, "tenant/"+name, opts...)
}

func TestAWrapperIsAskedForEachSlot(t *testing.T) {
	l := open(t, mem.NewServer())
	fill(t, l, 50)
	for _, lock := range takeAll(t, New(tenant{l}, 50)) {
		require.True(t, strings.HasPrefix(lock.Name(), "tenant/"))
	}
}

// After ErrHeld, a caller would take an outage for a busy service.
func TestALookThatFailsIsNoRefusal(t *testing.T) {
	broken := errors.New("broken")
	for want, disturb := range map[error]func(*mem.Server, *mem.Locker){
		broken:                   func(s *mem.Server, _ *mem.Locker) { s.Fail(broken) },
		context.DeadlineExceeded: func(_ *mem.Server, l *mem.Locker) { l.Link().BlackHole() },
		fencelock.ErrClosed: func(_ *mem.Server, l *mem.Locker) {
			l.Link().BlackHole()
			time.Sleep(time.Second)
			ctx, cancel := context.WithTimeout(context.Background(), trip)
			defer cancel()
			require.NoError(t, l.Close(ctx), "it ends the look")
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			server := mem.NewServer()
			fill(t, open(t, server), 100)
			defer server.Fail(nil)
			l := distant(t, server)
			defer l.Link().Heal()
			time.AfterFunc(trip/2, func() { disturb(server, l) })
			_, err := New(l, 100).TryAcquire(t.Context(), "a")
			require.ErrorIs(t, err, want)
			require.NotErrorIs(t, err, fencelock.ErrHeld)
		})
	}
}
