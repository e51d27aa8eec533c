package schedule_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/mem"
	"github.com/fencelock/fencelock/schedule"
)

// With a period of a minute, the margin is 6 s.
const margin = 6 * second

func TestTheLatestClaimOfTheSlowestClockRepeatsNothing(t *testing.T) {
	for _, ttl := range []time.Duration{second, 30 * second, time.Hour} {
		for _, diesWith := range []string{"no lock", claim, jobLock} {
			inFleet(t, minute, func(f *fleet) {
				var first sync.WaitGroup
				l := dying(f.replica(fencelock.TTL(ttl)), diesWith)
				first.Go(func() { _ = f.run(l, 0, 0, nil) })
				f.sleepUntil(0, 2*margin-time.Millisecond)
				require.NoError(t, f.run(f.replica(), 0, margin, func(context.Context) error {
					return errors.New("the slot has run again")
				}), "TTL %v, dies with %s", ttl, diesWith)
				require.NoError(t, f.run(f.replica(), 1, -margin, nil))
				first.Wait()
				require.Contains(t, f.ran, 1, "TTL %v, dies with %s", ttl, diesWith)
			})
		}
	}
}

func TestACrashAtAnyTimeOfThePeriodBlocksNoSlot(t *testing.T) {
	for at := second; at < minute-margin; at += second {
		inFleet(t, minute, func(f *fleet) {
			var first sync.WaitGroup
			l := f.replica()
			first.Go(func() {
				_ = f.run(l, 0, 0, func(ctx context.Context) error { time.Sleep(at); return crash(l)(ctx) })
			})
			require.NoError(t, f.run(f.replica(), 1, -margin, nil))
			first.Wait()
			require.Equal(t, []int{0, 1}, f.ran, "crash after %v", at)
		})
	}
}

func TestASlotThatAJobBlocksIsOneError(t *testing.T) {
	inFleet(t, minute, func(f *fleet) {
		var first sync.WaitGroup
		ignoreCtx := func(context.Context) error { time.Sleep(110 * second); return nil }
		first.Go(func() { assert.NoError(t, f.run(f.replica(), 0, 0, ignoreCtx)) })
		first.Go(func() { assert.NoError(t, f.run(f.replica(), 1, second, nil), "it loses the claim") })
		err := f.run(f.replica(), 1, 0, nil)
		require.ErrorContains(t, err, "00:01:00Z: no replica runs it")
		require.NotErrorIs(t, err, fencelock.ErrHeld)
		require.NoError(t, f.run(f.replica(), 2, 0, nil))
		first.Wait()
		require.Equal(t, []int{0, 2}, f.ran)
	})
}

func TestAPausedReplicaNeitherRepeatsASlotNorBlocksTheNext(t *testing.T) {
	for when, pause := range map[string][2]time.Duration{
		"before its request": {55 * second, 0},
		"before the reply":   {45 * second, 10 * second},
	} {
		inFleet(t, minute, func(f *fleet) {
			require.NoError(t, f.run(f.replica(), 0, 0, nil))
			l := paused(f.replica(), claim, pause[0], pause[1])
			require.ErrorContains(t, f.run(l, 0, 0, nil), "55s late", when)
			require.ErrorContains(t, f.run(f.replica(), 0, 0, nil), "55s late", "before the call")
			require.NoError(t, f.run(f.replica(), 1, 0, nil))
			require.Equal(t, []int{0, 1}, f.ran, when)
		})
	}
}

func TestAWinnerThatSleepsThroughItsSlotReportsIt(t *testing.T) {
	inFleet(t, minute, func(f *fleet) {
		require.ErrorContains(t, f.run(paused(f.replica(), jobLock, 2*minute, 0), 0, 0, nil), "2m0s late")
		require.Empty(t, f.ran)
	})
}

func TestAWinnerThatHasLostItsClaimDoesNotRun(t *testing.T) {
	inFleet(t, minute, func(f *fleet) {
		l := hooked{f.replica(), claim, func() {}, func() {
			f.server.Expire(claim)
			assert.NoError(t, f.run(f.replica(), 0, 0, nil))
		}}
		require.ErrorIs(t, f.run(l, 0, 0, nil), fencelock.ErrLost)
		require.Equal(t, []int{0}, f.ran)
	})
}

func TestAGrantThatIsTooSlowLosesOnlyItsSlot(t *testing.T) {
	inFleet(t, minute, func(f *fleet) {
		slow := f.replica()
		slow.Link().Delay(margin + second)
		require.ErrorIs(t, f.run(slow, 0, 0, nil), context.DeadlineExceeded)
		require.NoError(t, f.run(f.replica(), 1, 0, nil))
		require.Equal(t, []int{1}, f.ran)
	})
}

func TestAnOutageWithinTheMarginLosesNoSlot(t *testing.T) {
	for _, name := range []string{claim, jobLock} {
		inFleet(t, minute, func(f *fleet) {
			outage := sync.OnceFunc(func() {
				f.server.Fail(errors.New("restarting"))
				time.AfterFunc(margin/2, func() { f.server.Fail(nil) })
			})
			require.NoError(t, f.run(hooked{f.replica(), name, outage, func() {}}, 0, 0, nil), name)
			require.Equal(t, []int{0}, f.ran, name)
		})
	}
}

// The server grants the claim, and the connection breaks before the reply. That grant refuses the
// other replica, so nobody but this one can run the slot.
func TestAClaimWhoseReplyIsLostLosesNoSlot(t *testing.T) {
	inFleet(t, 24*time.Hour, func(f *fleet) {
		l, other := f.replica(), f.replica()
		l.Link().Delay(second)
		var all sync.WaitGroup
		all.Go(func() {
			time.Sleep(second / 2)
			l.Link().Cut()
			assert.NoError(t, f.run(other, 0, 0, nil))
			time.Sleep(second)
			l.Link().Heal()
		})
		assert.NoError(t, f.run(l, 0, 0, nil))
		all.Wait()
		require.Equal(t, []int{0}, f.ran)
	})
}

func TestAnOutageBeyondTheMarginCostsFewRequests(t *testing.T) {
	inFleet(t, 24*time.Hour, func(f *fleet) {
		failure, attempts := errors.New("restarting"), 0
		f.server.Fail(failure)
		defer f.server.Fail(nil)
		l := hooked{f.replica(), claim, func() { attempts++ }, func() {}}
		require.ErrorIs(t, f.run(l, 0, 0, nil), failure)
		require.Equal(t, 10*second, time.Since(f.start))
		require.Less(t, attempts, 50)
	})
}

func TestARefusalAfterAFailureIsAnError(t *testing.T) {
	inFleet(t, minute, func(f *fleet) {
		require.NoError(t, f.run(f.replica(), 0, 0, nil))
		f.server.Fail(errors.New("restarting"))
		time.AfterFunc(second, func() { f.server.Fail(nil) })
		require.ErrorContains(t, f.run(f.replica(), 0, 0, nil), "restarting")
		require.Equal(t, []int{0}, f.ran)
	})
}

func TestAJobThatHangsBlocksNoSlot(t *testing.T) {
	inFleet(t, minute, func(f *fleet) {
		hang := func(ctx context.Context) error { <-ctx.Done(); return context.Cause(ctx) }
		err := f.run(f.replica(), 0, 0, hang)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorContains(t, err, "cancelled 6s before the next slot")
		require.Equal(t, minute-margin, time.Since(f.start))
		require.NoError(t, f.run(f.replica(), 1, -margin, nil))
		require.Equal(t, []int{0, 1}, f.ran)
	})
}

// splitVote refuses the first claim as Redlock does if nobody has got a majority.
type splitVote struct {
	fencelock.Locker
	refuse func() bool
}

func (s splitVote) Acquire(
	ctx context.Context, name string, opts ...fencelock.Option,
) (fencelock.Lock, error) {
	if name == claim && s.refuse() {
		return nil, &fencelock.HeldError{Name: name}
	}
	return s.Locker.Acquire(ctx, name, opts...)
}

func TestASplitVoteLosesNoSlot(t *testing.T) {
	inFleet(t, minute, func(f *fleet) {
		claims := 0
		l := splitVote{f.replica(), func() bool { claims++; return claims == 1 }}
		require.NoError(t, f.run(l, 0, 0, nil))
		require.Equal(t, []int{0}, f.ran)
	})
}

// The package comment admits it.
func TestAServerThatLosesTheClaimRepeatsTheSlot(t *testing.T) {
	inFleet(t, minute, func(f *fleet) {
		require.NoError(t, f.run(f.replica(), 0, 0, nil))
		f.server.Forget(claim)
		require.NoError(t, f.run(f.replica(), 0, 5*second, nil))
		require.Equal(t, []int{0, 0}, f.ran)
	})
}

// faulty returns a replica with a random fault, and its work. All draws happen before it runs, so
// the seed decides them.
func faulty(r *rand.Rand, l *mem.Locker) (fencelock.Locker, func(context.Context) error) {
	upTo := func(d time.Duration) time.Duration { return time.Duration(r.Int64N(int64(d))) }
	name, pause, busy := []string{claim, jobLock}[r.IntN(2)], upTo(100*second), upTo(minute-2*margin)
	switch r.IntN(6) {
	case 0:
		return paused(l, name, pause, 0), nil
	case 1:
		return paused(l, name, 0, pause), nil
	case 2:
		return dying(l, name), nil
	case 3:
		return l, func(context.Context) error { freeze(l, pause); return nil }
	case 4:
		return l, func(ctx context.Context) error {
			select {
			case <-ctx.Done():
			case <-time.After(busy + margin):
			}
			return crash(l)(ctx)
		}
	}
	return l, nil
}

// In each slot, one replica is healthy. The others are paused or crash, and all clocks are skewed.
func TestSeededFaultsRepeatNoSlotAndHideNoLoss(t *testing.T) {
	const slots = 100
	for seed := range uint64(20) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			inFleet(t, minute, func(f *fleet) {
				r := rand.New(rand.NewPCG(seed, 0)) //nolint:gosec // the faults must be repeatable
				var all sync.WaitGroup
				var errs [slots][4]error
				var won [slots][4]bool
				for slot := range slots {
					f.sleepUntil(slot, -margin)
					for i := range 4 {
						own := f.replica(fencelock.TTL(time.Duration(1+r.IntN(30)) * second))
						var l fencelock.Locker = own
						var work func(context.Context) error
						if i > 0 {
							l, work = faulty(r, own)
						}
						l = hooked{l, jobLock, func() { won[slot][i] = true }, func() {}}
						skew := time.Duration(r.IntN(6)) * second
						all.Go(func() { errs[slot][i] = f.run(l, slot, skew, work) })
					}
				}
				all.Wait()
				ran := slices.Sorted(slices.Values(f.ran))
				require.IsIncreasing(t, ran, "no slot runs twice")
				require.Greater(t, len(ran), slots/2)
				for slot := range slots {
					if !slices.Contains(ran, slot) {
						require.Error(t, errors.Join(errs[slot][:]...), "slot %d is lost silently", slot)
						require.False(t, won[slot][0], "the healthy winner of slot %d: %v", slot, errs[slot][0])
					}
				}
			})
		})
	}
}

// The server may be down or overloaded, and only some backends have a pool.
func TestAClaimThatOutlastsTheMarginPointsToItsCauses(t *testing.T) {
	inFleet(t, minute, func(f *fleet) {
		err := f.run(f.distant(2*margin), 1, 0, nil)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorContains(t, err, "#a-claim-gets-no-answer")
		require.NotContains(t, err.Error(), "PoolSize")

		ctx, cancel := context.WithDeadline(f.t.Context(), f.due(2).Add(second))
		defer cancel()
		err = schedule.Run(ctx, f.distant(2*margin), "report", f.due(2), f.due(3), f.job(nil))
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.NotContains(t, err.Error(), "no answer", "the caller's own deadline has passed")
		require.Empty(t, f.ran)
	})
}
