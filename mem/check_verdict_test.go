package mem

import (
	"context"
	"errors"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/checkup"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/option"
	"github.com/fencelock/fencelock/internal/test/testlock"
)

// lockerThatTries returns a Locker whose attempts fail with the error of before, unless that is nil.
func lockerThatTries(t *testing.T, before func(d *driver, key string) error) *Locker {
	return lockerWithDriver(t, func(d *driver) lease.Driver {
		return &mutantDriver{fullDriver: d, try: func(ctx context.Context, r lease.Request) (lease.Grant, error) {
			if err := before(d, r.Key); err != nil {
				return lease.Grant{}, lease.Definite(err)
			}
			return d.Try(ctx, r)
		}}
	})
}

const firstSlot = "fencelock-check/0"

func TestTheTrialIsRepeatedOnlyOnceAndOnlyIfItWasInterrupted(t *testing.T) {
	for name, c := range map[string]struct {
		fault          error
		faults, trials int64
		want           fencelock.Level // "" is an error
	}{
		"one cut":        {io.EOF, 1, 2, fencelock.LevelOK},
		"one cut of mem": {errDisconnected, 1, 2, fencelock.LevelOK},
		"one timeout":    {context.DeadlineExceeded, 1, 2, fencelock.LevelOK},
		"two cuts":       {io.EOF, 2, 2, ""},
		"one refusal":    {errors.New("forbidden"), 1, 1, fencelock.LevelFailure},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var trials atomic.Int64
				findings, err := lockerThatTries(t, func(_ *driver, key string) error {
					if key == firstSlot {
						trials.Add(1)
					} else if trials.Load() <= c.faults {
						return c.fault
					}
					return nil
				}).Check(t.Context())
				require.Equal(t, c.want, testlock.Findings(findings).Levels()["trial"], "%q, %v", findings, err)
				require.Equal(t, c.want == "", err != nil)
				require.Equal(t, c.trials, trials.Load())
			})
		})
	}
}

func TestATrialThatEndsInAnErrorKeepsTheFindingsOfTheSurvey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := lockerThatTries(t, func(*driver, string) error { return io.EOF })
		findings, err := l.engine.Check(t.Context(), lease.Checkup{Survey: func(ctx context.Context) (checkup.Report, error) {
			return checkup.Run(ctx, checkup.Known("persistence", checkup.Warning("a risk", "a fix")))
		}})
		require.ErrorIs(t, err, io.EOF)
		require.Equal(t, map[string]fencelock.Level{"persistence": fencelock.LevelWarning}, testlock.Findings(findings).Levels())
	})
}

func TestAFailedTrialGivesNoVerdictIfTheServerHasVanished(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var gone atomic.Bool
		l := lockerThatTries(t, func(*driver, string) error {
			gone.Store(true)
			return errors.New("shutting down")
		})
		findings, err := l.engine.Check(t.Context(), lease.Checkup{Survey: func(context.Context) (checkup.Report, error) {
			if gone.Load() {
				return checkup.Report{}, io.EOF
			}
			return checkup.Report{}, nil
		}})
		require.ErrorIs(t, err, io.EOF)
		require.Empty(t, findings)
	})
}

// In each case, a second trial would pass.
func TestTheTrialIsNotRepeatedAfterABrokenPromise(t *testing.T) {
	for text, deleted := range map[string]string{"two holders": firstSlot + "/trial", "no longer held": firstSlot} {
		synctest.Test(t, func(t *testing.T) {
			var attempts atomic.Int64
			l := lockerThatTries(t, func(d *driver, _ string) error {
				if attempts.Add(1) == 3 { // for the slot, of the holder, and this one
					d.server.Expire(deleted)
				}
				return nil
			})
			testlock.Check(t, l).Require(t, "trial", fencelock.LevelFailure, text)
		})
	}
}

func TestAServerThatStallsIsNoFailure(t *testing.T) {
	for _, stall := range []time.Duration{12 * time.Second, 20 * time.Second, 40 * time.Second} {
		for after := 30 * time.Millisecond; after < 700*time.Millisecond; after += 40 * time.Millisecond {
			synctest.Test(t, func(t *testing.T) {
				l := lockerWithDriver(t, unchanged)
				l.Link().Delay(20 * time.Millisecond)
				defer time.AfterFunc(after, l.Link().Freeze).Stop()
				defer time.AfterFunc(after+stall, l.Link().Heal).Stop()
				defer l.Link().Heal()
				findings, err := l.Check(t.Context())
				if err == nil {
					require.Equal(t, onlyTrialOK, testlock.Findings(findings).Levels(), "%v after %v: %q", stall, after, findings)
				}
			})
		}
	}
}

func TestASessionThatEndsDuringTheTrialIsAnErrorAndIsNotRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var trials atomic.Int64
		life, end := context.WithCancel(t.Context())
		defer end()
		l := lockerWithDriver(t, func(d *driver) lease.Driver {
			return &mutantDriver{fullDriver: d, try: func(ctx context.Context, r lease.Request) (lease.Grant, error) {
				g, err := d.Try(ctx, r)
				if r.Key != firstSlot {
					end()
				} else if trials.Add(1) == 1 {
					g.Life = life
				}
				return g, err
			}}
		})
		findings, err := l.Check(t.Context())
		require.ErrorIs(t, err, fencelock.ErrLost, "%q", findings)
		require.EqualValues(t, 1, trials.Load())
	})
}

type idler struct {
	*driver
	calls atomic.Int64
}

func (d *idler) Idle(context.Context) error { d.calls.Add(1); return nil }

// Idle may end a session while a job of the Locker is releasing its lock.
func TestOnlyTheLockerIdlesADriverThatTheTrialHasBorrowed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		borrowed := new(idler)
		l := lockerWithDriver(t, func(d *driver) lease.Driver { borrowed.driver = d; return borrowed })
		testlock.Check(t, l).RequireOnly(t)
		require.Zero(t, borrowed.calls.Load())
		time.Sleep(time.Minute)
		require.EqualValues(t, 1, borrowed.calls.Load(), "what the trial has opened does not stay")
	})
}

func TestChecksThatFindTheFirstSlotTakenSpreadOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := lockerWithDriver(t, unchanged)
		testlock.Acquire(t, l, firstSlot)
		for range 20 {
			testlock.Check(t, l).RequireOnly(t)
		}
		require.Greater(t, len(l.driver.server.records), 3)
	})
}

func TestACheckThatMayUseOnlyTheFirstSlotWaitsForIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := lockerThatTries(t, func(_ *driver, key string) error {
			if !strings.HasPrefix(key, firstSlot) {
				return errors.New("forbidden")
			}
			return nil
		})
		other := testlock.Acquire(t, l, firstSlot)
		time.AfterFunc(time.Second, func() { _ = other.Release(t.Context()) })
		testlock.Check(t, l).RequireOnly(t)
	})
}

func TestABackendChoosesItsSlotsRacersAndGuard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := lockerWithDriver(t, unchanged)
		l.Link().Delay(time.Millisecond)
		var contenders, guards atomic.Int64
		counted := func(n *atomic.Int64) func(option.Set) (lease.Driver, error) {
			return func(option.Set) (lease.Driver, error) { n.Add(1); return l.driver, nil }
		}
		var checks sync.WaitGroup
		errs := make([]error, 10)
		for i := range errs {
			checks.Go(func() {
				_, errs[i] = l.engine.Check(t.Context(), lease.Checkup{
					Survey: survey(), Slots: 3, Racers: 2, NewDriver: counted(&contenders), NewGuard: counted(&guards),
				})
			})
		}
		checks.Wait()
		require.NoError(t, errors.Join(errs...))
		require.Len(t, l.driver.server.records, 2*3)
		require.EqualValues(t, 10*3, contenders.Load())
		require.EqualValues(t, 10, guards.Load())
	})
}

func TestATrialThatIsLeftOutSendsNothingAndIsUnknown(t *testing.T) {
	l := lockerWithDriver(t, unchanged)
	findings, err := l.engine.Check(t.Context(), lease.Checkup{
		Survey: survey(checkup.Known("replica", checkup.Warning("it is one", "use the primary").SkipTrial())),
	})
	require.NoError(t, err)
	testlock.Findings(findings).RequireOnly(t, "unknown trial", "warning replica")
	require.Empty(t, l.driver.server.records)
}

func TestATrialThatIsDeniedIsAFailureThatNamesTheGrant(t *testing.T) {
	for want, denied := range map[string]bool{"grant the names": true, "locks do not work": false} {
		l := lockerThatTries(t, func(*driver, string) error { return errors.New("refused") })
		findings, err := l.engine.Check(t.Context(), lease.Checkup{
			Survey: survey(), Denied: func(error) bool { return denied }, DeniedFix: "grant the names",
		})
		require.NoError(t, err)
		testlock.Findings(findings).Require(t, "trial", fencelock.LevelFailure, want)
	}
}
