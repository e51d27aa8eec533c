package fencelock_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/option"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/mem"
)

const roundTrip = 10 * time.Millisecond

// newOverlappingLocker returns a distant Locker whose calls may overlap, as those of Redis do.
func newOverlappingLocker(server *mem.Server, opts ...fencelock.Option) *mem.Locker {
	locker := new(mem.Locker)
	*locker = *newLocker(server, append(opts, func(s *option.Set) { s.BulkFor = locker })...)
	locker.Link().Delay(roundTrip)
	return locker
}

// namesOf returns n names that no other caller has.
func namesOf(caller, n int) (names []string) {
	for i := range n {
		names = append(names, fmt.Sprint(caller, "/", i))
	}
	return names
}

func TestManyNamesTakeFewRoundTrips(t *testing.T) {
	for n, trips := range map[int]time.Duration{1: 2, 2: 3, 5: 3, 100: 3, 1000: 12} {
		synctest.Test(t, func(t *testing.T) {
			server := mem.NewServer()
			locker, names, start := newOverlappingLocker(server), numberedNames(n), time.Now()
			require.NoError(t, fencelock.WithLocks(t.Context(), locker, names, func(ctx context.Context, tokens []fencelock.Token) error {
				require.ElementsMatch(t, names, server.Held())
				require.ErrorContains(t, fencelock.WithLock(ctx, locker, names[n/2], noWork), "for itself")
				return nil
			}))
			require.Equal(t, trips*roundTrip, time.Since(start), n)
			require.Empty(t, server.Held())
		})
	}
}

// Renewals queue behind the requests, and would come too late.
func TestABurstOfCallsQueuesFewRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := mem.NewServer()
		locker := newOverlappingLocker(server)
		var all sync.WaitGroup
		for i := range 20 {
			all.Go(func() { assert.NoError(t, fencelock.WithLocks(t.Context(), locker, namesOf(i, 100), nothing)) })
		}
		time.Sleep(3 * roundTrip / 2)
		require.Less(t, len(server.Held()), 300)
		all.Wait()
	})
}

func TestWithLocksHoldsNoLaterNameWhileItWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, events := mem.NewServer(), map[fencelock.EventKind]int{}
		locker := newOverlappingLocker(server, fencelock.Observe(func(_ context.Context, e fencelock.Event) {
			assert.NoError(t, e.Err, "the caller sees no refusal, so neither must its metrics")
			events[e.Kind]++
		}))
		names := []string{"e", "d", "c", "b", "a"}
		server.Steal("c", time.Second)
		time.AfterFunc(time.Second/2, func() { assert.Equal(t, []string{"a", "b", "c"}, server.Held()) })
		require.NoError(t, fencelock.WithLocks(t.Context(), locker, names, func(ctx context.Context, tokens []fencelock.Token) error {
			for i, name := range names {
				status, err := locker.Status(ctx, name)
				require.NoError(t, err)
				require.Equal(t, status.Token, tokens[i], name)
			}
			return nil
		}, fencelock.MinHold(time.Hour)))
		require.NoError(t, locker.Close(t.Context()))
		require.Len(t, server.Held(), 5)
		require.Equal(t, 7, events[fencelock.EventAcquire])
		require.Equal(t, 7, events[fencelock.EventRelease])
	})
}

func TestManyHeldNamesCostAtMostTwoGrantsEach(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, grants := mem.NewServer(), 0
		locker := newOverlappingLocker(server, fencelock.Observe(func(_ context.Context, e fencelock.Event) {
			if e.Kind == fencelock.EventAcquire {
				grants++
			}
		}))
		var names []string
		for i := range 100 {
			if names = append(names, fmt.Sprintf("%02d", i)); i%4 == 1 {
				server.Steal(names[i], time.Duration(i)*time.Second)
			}
		}
		require.NoError(t, fencelock.WithLocks(t.Context(), locker, names, nothing))
		require.NoError(t, locker.Close(t.Context()))
		require.LessOrEqual(t, grants, 200)
	})
}

// The other job always holds the next name, so each round of tries would be given back.
func TestTheCostIsLinearBehindAJobThatVisitsTheNamesInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, grants := mem.NewServer(), 0
		locker := newOverlappingLocker(server, fencelock.Observe(func(_ context.Context, e fencelock.Event) {
			if e.Kind == fencelock.EventAcquire {
				grants++
			}
		}))
		names := slices.Sorted(slices.Values(numberedNames(50)))
		var job sync.WaitGroup
		job.Go(func() {
			for _, name := range names {
				server.Steal(name, 10*roundTrip)
				time.Sleep(10 * roundTrip)
			}
		})
		synctest.Wait()
		require.NoError(t, fencelock.WithLocks(t.Context(), locker, names, nothing))
		job.Wait()
		require.NoError(t, locker.Close(t.Context()))
		require.LessOrEqual(t, grants, 5*len(names), "three whole give-backs, the small ones, and the locks that stay")
	})
}

// The process may exit as soon as WithLocks has returned.
func TestWithLocksWaitsForTheLocksThatItGivesBack(t *testing.T) {
	for wait := range time.Duration(60) {
		synctest.Test(t, func(t *testing.T) {
			server := mem.NewServer()
			locker := newOverlappingLocker(server)
			locker.Link().Delay(0)
			locker.Link().Jitter(roundTrip)
			server.Steal("1", time.Hour)
			require.Error(t, fencelock.WithLocks(t.Context(), locker, numberedNames(40), nothing, fencelock.Wait(wait*time.Millisecond)))
			require.Equal(t, []string{"1"}, server.Held())
			require.NoError(t, locker.Close(t.Context()))
		})
	}
}

func TestAShortWaitReturnsErrHeldAndLeavesNothing(t *testing.T) {
	for _, wait := range []time.Duration{0, 21 * time.Millisecond, 35 * time.Millisecond, time.Second} {
		synctest.Test(t, func(t *testing.T) {
			server := mem.NewServer()
			locker := newOverlappingLocker(server)
			server.Steal("b", time.Hour)
			err := fencelock.WithLocks(t.Context(), locker, []string{"a", "b", "c", "d"}, nothing,
				fencelock.Wait(wait), fencelock.MinHold(time.Hour))
			require.ErrorIs(t, err, fencelock.ErrHeld, wait)
			require.Equal(t, []string{"b"}, server.Held(), wait)
			require.NoError(t, locker.Close(t.Context()))
		})
	}
}

func TestWaitLimitsTriesThatGetNoAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := mem.NewServer()
		locker, start := newOverlappingLocker(server), time.Now()
		time.AfterFunc(roundTrip/2, server.Pause)
		err := fencelock.WithLocks(t.Context(), locker, numberedNames(40), nothing, fencelock.Wait(time.Second))
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.NotErrorIs(t, err, fencelock.ErrHeld)
		require.Less(t, time.Since(start), 7*time.Second, "the wait, and the release of the first name")
		server.Resume()
		require.NoError(t, locker.Close(t.Context()))
		require.Empty(t, server.Held())
	})
}

// On Redis, a try that was given up can get the lock, and refuse the next attempt before its clean-up
// arrives. A job that skips on ErrHeld would then run nowhere.
func TestARefusalAfterAnUnansweredTryIsNotErrHeld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := mem.NewServer()
		locker := newOverlappingLocker(server)
		time.AfterFunc(roundTrip/2, server.Pause) // the first name has been granted
		time.AfterFunc(time.Second/2, func() { server.Steal("b", time.Second) })
		time.AfterFunc(time.Second/2+5*roundTrip, server.Resume)
		err := fencelock.WithLocks(t.Context(), locker, []string{"a", "b", "c"}, nothing, fencelock.Wait(time.Second/2))
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.NotErrorIs(t, err, fencelock.ErrHeld)
		require.NoError(t, locker.Close(t.Context()))
	})
}

// The outcome of a try that has failed can be unknown, too.
func TestARefusalAfterAFailedTryIsNotErrHeld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, broken := mem.NewServer(), errors.New("broken")
		locker := newOverlappingLocker(server)
		time.AfterFunc(roundTrip/2, func() { server.Fail(broken) })
		time.AfterFunc(3*roundTrip/2, func() { server.Fail(nil); server.Steal("b", time.Second) })
		err := fencelock.WithLocks(t.Context(), locker, []string{"a", "b", "c"}, nothing, fencelock.Wait(5*roundTrip))
		require.ErrorIs(t, err, broken)
		require.NotErrorIs(t, err, fencelock.ErrHeld)
		require.NoError(t, locker.Close(t.Context()))
	})
}

// The holder of c stands for our own lock, whose release is still being repeated.
func TestARefusalAfterAFailedGiveBackIsNotErrHeld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, broken := mem.NewServer(), errors.New("broken")
		locker := newOverlappingLocker(server)
		server.Steal("b", 2*roundTrip)
		time.AfterFunc(3*roundTrip/2, func() { server.Fail(broken) })
		time.AfterFunc(5*roundTrip/2, func() { server.Fail(nil); server.Steal("c", time.Second) })
		err := fencelock.WithLocks(t.Context(), locker, []string{"a", "b", "c"}, nothing, fencelock.Wait(10*roundTrip))
		require.ErrorIs(t, err, broken)
		require.NotErrorIs(t, err, fencelock.ErrHeld)
		require.NoError(t, locker.Close(t.Context()))
	})
}

func TestTheErrorOfAnUnansweredTryDoesNotBlameWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := mem.NewServer()
		locker := newOverlappingLocker(server)
		server.Steal("b", time.Hour)
		time.AfterFunc(roundTrip/2, server.Pause)
		time.AfterFunc(2*time.Second, server.Resume)
		err := fencelock.WithLocks(t.Context(), locker, []string{"a", "b", "c"}, nothing, fencelock.Wait(time.Minute))
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.NotContains(t, err.Error(), "Wait")
		require.NoError(t, locker.Close(t.Context()))
	})
}

func TestAnOldRefusalDoesNotHideASilentServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := mem.NewServer()
		locker := newOverlappingLocker(server)
		server.Steal("b", time.Hour)
		time.AfterFunc(3*roundTrip/2, server.Pause) // the try has been refused
		err := fencelock.WithLocks(t.Context(), locker, []string{"a", "b", "c"}, nothing, fencelock.Wait(5*time.Second))
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.NotErrorIs(t, err, fencelock.ErrHeld)
		server.Resume()
		require.NoError(t, locker.Close(t.Context()))
	})
}

func TestARefusalAfterAnUnansweredTryIsNotErrHeldIfTheCtxEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := mem.NewServer()
		locker := newOverlappingLocker(server)
		server.Steal("b", time.Hour)
		time.AfterFunc(roundTrip/2, server.Pause)
		time.AfterFunc(2*time.Second, server.Resume)
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(3*time.Second, cancel)
		err := fencelock.WithLocks(ctx, locker, []string{"a", "b", "c"}, nothing)
		require.ErrorIs(t, err, context.Canceled)
		require.NotErrorIs(t, err, fencelock.ErrHeld)
		require.NoError(t, locker.Close(t.Context()))
	})
}

func TestARefusalStandsIfNoTimeIsLeftToAskAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := mem.NewServer()
		locker := newOverlappingLocker(server)
		locker.Link().Delay(200 * time.Millisecond)
		server.Steal("b", time.Hour)
		err := fencelock.WithLocks(t.Context(), locker, []string{"a", "b", "c"}, nothing, fencelock.Wait(650*time.Millisecond))
		require.ErrorIs(t, err, fencelock.ErrHeld)
		require.NoError(t, locker.Close(t.Context()))
	})
}

func TestNamesWhoseTriesFailGoInTurnAndCauseNoEvent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := mem.NewServer()
		locker := newOverlappingLocker(server, fencelock.Observe(func(_ context.Context, e fencelock.Event) { assert.NoError(t, e.Err) }))
		time.AfterFunc(roundTrip/2, func() { server.Fail(errors.New("broken")) })
		time.AfterFunc(3*roundTrip/2, func() { server.Fail(nil) })
		require.NoError(t, fencelock.WithLocks(t.Context(), locker, numberedNames(5), nothing))
		require.NoError(t, locker.Close(t.Context()))
		require.Empty(t, server.Held())
	})
}

func TestCloseDuringTheTriesGivesErrClosed(t *testing.T) {
	for range 20 {
		synctest.Test(t, func(t *testing.T) {
			server := mem.NewServer()
			locker := newOverlappingLocker(server)
			time.AfterFunc(3*roundTrip/2, func() { assert.NoError(t, locker.Close(context.Background())) })
			require.ErrorIs(t, fencelock.WithLocks(t.Context(), locker, numberedNames(5), nothing), fencelock.ErrClosed)
			require.NoError(t, locker.Close(t.Context()))
			require.Empty(t, server.Held())
		})
	}
}

func TestASilentServerDelaysOverlappingReleasesOnlyOnce(t *testing.T) {
	for _, ttl := range []time.Duration{3 * time.Second, time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			server := mem.NewServer()
			locker := newOverlappingLocker(server, fencelock.TTL(ttl))
			var end time.Time
			require.NoError(t, fencelock.WithLocks(t.Context(), locker, numberedNames(400), func(context.Context, []fencelock.Token) error {
				server.Pause()
				end = time.Now()
				return nil
			}))
			require.LessOrEqual(t, time.Since(end), 5*time.Second)
			server.Resume()
			time.Sleep(10 * time.Second)
			require.Empty(t, server.Held())
			require.NoError(t, locker.Close(t.Context()))
		})
	}
}

// Side by side, each could get one of the common names, and a cron job would run nowhere.
func TestOneOfTwoCallsThatDoNotWaitRuns(t *testing.T) {
	for range 100 {
		synctest.Test(t, func(t *testing.T) {
			server := mem.NewServer()
			var ran atomic.Int32
			var both sync.WaitGroup
			for _, own := range []string{"a", "b"} {
				locker := newOverlappingLocker(server, fencelock.Wait(0))
				locker.Link().Jitter(roundTrip)
				both.Go(func() {
					if fencelock.WithLocks(t.Context(), locker, []string{own, "x", "y", "z"}, nothing, fencelock.MinHold(time.Hour)) == nil {
						ran.Add(1)
					}
				})
			}
			both.Wait()
			require.EqualValues(t, 1, ran.Load())
		})
	}
}

// optionless embeds the Locker's own type and returns its locks, but drops the options. So each of
// its calls waits.
type optionless struct{ *mem.Locker }

func (l optionless) Acquire(ctx context.Context, name string, _ ...fencelock.Option) (fencelock.Lock, error) {
	return l.Locker.Acquire(ctx, name)
}

func TestOverlappingCallsAllFinish(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := mem.NewServer()
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		var inUse [12]atomic.Bool
		var all sync.WaitGroup
		for i := range 4 {
			own := newOverlappingLocker(server)
			own.Link().Jitter(roundTrip)
			locker := []fencelock.Locker{own, optionless{own}}[i%2]
			for range 3 {
				all.Go(func() {
					for range 20 {
						picked := rand.Perm(len(inUse))[:1+rand.IntN(8)]
						var names []string
						for _, i := range picked {
							names = append(names, fmt.Sprint(i))
						}
						assert.NoError(t, fencelock.WithLocks(ctx, locker, names, func(context.Context, []fencelock.Token) error {
							for _, i := range picked {
								assert.False(t, inUse[i].Swap(true), "two hold %d", i)
								defer inUse[i].Store(false)
							}
							time.Sleep(roundTrip)
							return nil
						}))
					}
				})
			}
		}
		all.Wait()
		time.Sleep(time.Second)
		require.Empty(t, server.Held())
	})
}

// Otherwise a try on a frozen shard would keep the call's names on healthy ones.
func TestATryEndsAfterASecond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := mem.NewServer()
		var failures atomic.Int32
		locker := newOverlappingLocker(server, fencelock.Observe(func(_ context.Context, e fencelock.Event) {
			if e.Err != nil {
				failures.Add(1)
			}
		}))
		time.AfterFunc(roundTrip/2, server.Pause) // the first name has been granted
		time.AfterFunc(2*time.Second, server.Resume)
		time.AfterFunc(2*time.Second+roundTrip/2, func() { assert.NotContains(t, server.Held(), "d", "its try has not ended") })
		require.NoError(t, fencelock.WithLocks(t.Context(), locker, []string{"a", "b", "c", "d"}, nothing))
		require.NoError(t, locker.Close(t.Context()))
		require.Zero(t, failures.Load())
	})
}

func TestGivingBackWaitsOnlyASecondForASilentServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := mem.NewServer()
		locker, start := newOverlappingLocker(server), time.Now()
		server.Steal("b", time.Hour)
		time.AfterFunc(3*roundTrip/2, server.Pause) // the tries have arrived
		err := fencelock.WithLocks(t.Context(), locker, []string{"a", "b", "c"}, nothing, fencelock.Wait(time.Second))
		took := time.Since(start)
		server.Resume()
		require.Error(t, err)
		require.Less(t, took, 7*time.Second, "the wait, and the release of the first name")
		require.NoError(t, locker.Close(t.Context()))
		require.Equal(t, []string{"b"}, server.Held())
	})
}

func TestReleasesShareTheLimitOfTheirLocker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const callers, names, extraNames = 20, 100, 256
		server := mem.NewServer()
		locker, finish := newOverlappingLocker(server), make(chan struct{})
		var all, holding sync.WaitGroup
		holding.Add(callers)
		for i := range callers {
			all.Go(func() {
				assert.NoError(t, fencelock.WithLocks(t.Context(), locker, namesOf(i, names), func(context.Context, []fencelock.Token) error {
					holding.Done()
					<-finish
					return nil
				}))
			})
		}
		holding.Wait()
		close(finish)
		synctest.Wait()
		require.Len(t, server.Held(), callers*names-callers-extraNames)
		all.Wait()
	})
}

// tripsWithHeldNames returns the round trips until WithLocks has n names. Another job holds those at
// the given positions, one after the other, each until WithLocks waits for it.
func tripsWithHeldNames(t *testing.T, n int, held ...int) (trips int) {
	synctest.Test(t, func(t *testing.T) {
		server, names := mem.NewServer(), slices.Sorted(slices.Values(numberedNames(n)))
		locker, other := newOverlappingLocker(server), newLocker(server)
		lock := testlock.Acquire(t, other, names[held[0]])
		var job sync.WaitGroup
		job.Go(func() {
			for i := range held {
				for range 10 * n {
					if status, _ := other.Status(t.Context(), lock.Name()); status.Waiters > 0 {
						break
					}
					time.Sleep(roundTrip / 3)
				}
				previous := lock
				if i+1 < len(held) {
					lock = testlock.Acquire(t, other, names[held[i+1]])
				}
				testlock.Release(t, previous)
			}
		})
		start := time.Now()
		require.NoError(t, fencelock.WithLocks(t.Context(), locker, names, func(context.Context, []fencelock.Token) error {
			trips = int(time.Since(start) / roundTrip)
			return nil
		}))
		job.Wait()
		require.NoError(t, errors.Join(locker.Close(t.Context()), other.Close(t.Context())))
	})
	return trips
}

func TestAFewHeldNamesDoNotMakeALongListGoInTurn(t *testing.T) {
	require.LessOrEqual(t, tripsWithHeldNames(t, 3000, 500, 1000, 1500), 100)
}

func TestOneOrTwoHeldNamesDoNotSlowDownTheRestOfACart(t *testing.T) {
	for _, n := range []int{20, 50} {
		for _, held := range [][]int{{1}, {2}, {n / 2}, {2, 4}, {5, n / 2}} {
			require.LessOrEqual(t, tripsWithHeldNames(t, n, held...), 1+5*len(held), "%v of %d are held", held, n)
		}
	}
}
