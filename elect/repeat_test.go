package elect

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/mem"
	"github.com/fencelock/fencelock/semaphore"
)

type stepFunc = func(context.Context, fencelock.Token) error

var errStep = errors.New("the disk is full")

func fail(context.Context, fencelock.Token) error { return errStep }

// fleet runs processes that call Repeat, and records their steps and their log.
type fleet struct {
	t      *testing.T
	server *mem.Server
	began  time.Time

	mu     sync.Mutex
	steps  []madeStep
	logged strings.Builder
}

type madeStep struct {
	process int
	at      time.Duration
	token   fencelock.Token
}

func withFleet(t *testing.T, test func(*testing.T, *fleet)) {
	synctest.Test(t, func(t *testing.T) {
		f := &fleet{t: t, server: mem.NewServer(), began: time.Now()}
		before := slog.Default()
		t.Cleanup(func() { slog.SetDefault(before) })
		slog.SetDefault(slog.New(slog.NewTextHandler(f, nil)))
		test(t, f)
	})
}

func (f *fleet) Write(line []byte) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.logged.Write(line)
}

// start starts a process whose steps have a timeout of an hour. stop returns the result of Repeat.
func (f *fleet) start(process int, interval time.Duration, step stepFunc) (stop func() error) {
	election := New(open(f.t, f.server), "a")
	ctx, cancel := context.WithCancel(f.t.Context())
	recorded := func(ctx context.Context, token fencelock.Token) error {
		f.mu.Lock()
		f.steps = append(f.steps, madeStep{process, time.Since(f.began), token})
		f.mu.Unlock()
		return step(ctx, token)
	}
	ended := make(chan error, 1)
	go func() { ended <- election.Repeat(ctx, Timing{interval, time.Hour}, recorded) }()
	stop = sync.OnceValue(func() error { cancel(); return <-ended })
	f.t.Cleanup(func() { _ = stop() })
	synctest.Wait()
	return stop
}

// after lets d pass, and returns all steps and the log so far.
func (f *fleet) after(d time.Duration) ([]madeStep, string) {
	time.Sleep(d)
	synctest.Wait()
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.steps), f.logged.String()
}

func TestOneLeaderStepsOnceInEachInterval(t *testing.T) {
	withFleet(t, func(t *testing.T, f *fleet) {
		lengths := []time.Duration{time.Second, 150 * time.Second, 0, 0, 0}
		f.start(0, time.Minute, func(context.Context, fencelock.Token) error {
			length := lengths[0]
			lengths = lengths[1:]
			time.Sleep(length)
			return nil
		})
		f.start(1, time.Minute, ignore)
		steps, logged := f.after(5 * time.Minute)
		token := steps[0].token
		require.Equal(t, []madeStep{
			{0, 0, token}, {0, 60 * time.Second, token},
			{0, 210 * time.Second, token}, {0, 270 * time.Second, token},
		}, steps, "a long step delays the next, and no burst makes up for it")
		require.Empty(t, logged)
	})
}

func TestAShutdownOfRepeatIsNoFailure(t *testing.T) {
	for name, step := range map[string]stepFunc{
		"in a step": untilDone, "after a step": ignore, "after a failure": fail,
	} {
		t.Run(name, func(t *testing.T) {
			withFleet(t, func(t *testing.T, f *fleet) {
				stopLeader := f.start(0, time.Minute, step)
				stopFollower := f.start(1, time.Minute, step)
				_, before := f.after(time.Second)
				require.NoError(t, stopFollower())
				require.NoError(t, stopLeader())
				require.Equal(t, time.Second, time.Since(f.began))
				require.Empty(t, f.server.Held())
				made, logged := f.after(2 * time.Hour)
				require.Len(t, made, 1)
				require.Equal(t, strings.Count(before, "ERROR"), strings.Count(logged, "ERROR"))
			})
		})
	}
}

func TestTheErrorOfAStepThatWasCutShortIsLogged(t *testing.T) {
	for name, end := range map[string]func(f *fleet, stop func() error){
		"by a shutdown": func(_ *fleet, stop func() error) { _ = stop() },
		"by a loss":     func(f *fleet, _ func() error) { f.server.Steal("a", time.Hour) },
	} {
		withFleet(t, func(t *testing.T, f *fleet) {
			end(f, f.start(0, time.Minute, func(ctx context.Context, _ fencelock.Token) error {
				<-ctx.Done()
				return fmt.Errorf("paid order 7, but could not store that: %w", ctx.Err())
			}))
			_, logged := f.after(ttl)
			require.Regexp(t, "level=INFO .*paid order 7", logged, name)
		})
	}
}

func TestAHealthyProcessTakesOverAfterAFailedStep(t *testing.T) {
	withFleet(t, func(t *testing.T, f *fleet) {
		f.start(0, time.Minute, fail)
		stopHealthy := f.start(1, time.Minute, ignore)
		steps, logged := f.after(time.Hour)
		failed := slices.IndexFunc(steps, func(s madeStep) bool { return s.process == 1 })
		require.Positive(t, failed)
		require.Equal(t, failed, strings.Count(logged, errStep.Error()), logged)
		for _, step := range steps[failed:] {
			require.Equal(t, 1, step.process)
		}
		require.NoError(t, stopHealthy())
		steps, _ = f.after(maxPause)
		require.Zero(t, steps[len(steps)-1].process, "the failed process is still a candidate")
	})
}

func TestAFollowerWaitsAtTheServerOnlyIfStepsAreFrequent(t *testing.T) {
	for interval, waits := range map[time.Duration]bool{maxPause - 1: true, maxPause: false} {
		withFleet(t, func(t *testing.T, f *fleet) {
			stopLeader := f.start(0, interval, ignore)
			f.start(1, interval, ignore)
			before, _ := f.after(repeatWait/2 + time.Second)
			require.NoError(t, stopLeader())
			steps, _ := f.after(0)
			require.Equal(t, waits, len(steps) > len(before))
			steps, logged := f.after(maxPause)
			require.Equal(t, 1, steps[len(steps)-1].process)
			require.Empty(t, logged)
		})
	}
}

func TestFailuresDoNotMultiplyTheSteps(t *testing.T) {
	withFleet(t, func(t *testing.T, f *fleet) {
		for process := range 20 {
			f.start(process, time.Minute, fail)
		}
		steps, _ := f.after(time.Hour - time.Second)
		require.InDelta(t, 58, len(steps), 2)
	})
}

func TestTheNextStepShutsOutALateWriteOfAFailedOne(t *testing.T) {
	withFleet(t, func(t *testing.T, f *fleet) {
		fence := mem.NewFence()
		f.start(0, time.Minute, func(ctx context.Context, token fencelock.Token) error {
			return errors.Join(fence.Admit(ctx, "a", token), errStep)
		})
		steps, _ := f.after(90 * time.Second)
		require.Len(t, steps, 2)
		require.ErrorIs(t, fence.Admit(t.Context(), "a", steps[0].token), fencelock.ErrStale)
	})
}

func TestTheBackoffOfRepeatGrowsUntilAStepSucceeds(t *testing.T) {
	withFleet(t, func(t *testing.T, f *fleet) {
		calls := 0
		f.start(0, time.Second, func(context.Context, fencelock.Token) error {
			if calls++; calls == 11 {
				return nil
			}
			return errStep
		})
		steps, _ := f.after(time.Minute)
		require.GreaterOrEqual(t, steps[10].at-steps[9].at, time.Second+maxPause/2)
		require.LessOrEqual(t, steps[12].at-steps[11].at, 2*time.Second)
	})
}

func TestAStepEndsAtItsTimeout(t *testing.T) {
	withFleet(t, func(t *testing.T, f *fleet) {
		f.start(0, time.Minute, untilDone)
		steps, logged := f.after(time.Hour + maxPause)
		require.Len(t, steps, 2)
		require.Equal(t, 1, strings.Count(logged, "\n"), logged)
		require.Contains(t, logged, "longer than its timeout of 1h0m0s")
	})
}

func TestAStepThatHangsIsReportedAndKeepsTheLock(t *testing.T) {
	withFleet(t, func(t *testing.T, f *fleet) {
		hung := make(chan struct{})
		defer close(hung)
		f.start(0, time.Minute, func(context.Context, fencelock.Token) error { <-hung; return nil })
		f.start(1, time.Minute, ignore)
		_, logged := f.after(time.Hour)
		require.Empty(t, logged)
		steps, logged := f.after(hangGrace)
		require.Contains(t, logged, "ignores its timeout")
		require.Len(t, steps, 1)
	})
}

func TestAStepMayFinishItsWorkAfterAShutdown(t *testing.T) {
	withFleet(t, func(t *testing.T, f *fleet) {
		ctx, stop := context.WithCancel(t.Context())
		finish := func(context.Context, fencelock.Token) error {
			stop()
			time.Sleep(2 * hangGrace)
			return nil
		}
		noTimeout := Timing{Interval: time.Second, Timeout: math.MaxInt64}
		require.NoError(t, New(open(t, f.server), "a").Repeat(ctx, noTimeout, finish))
		_, logged := f.after(0)
		require.Empty(t, logged)
	})
}

// The first outage begins before the process starts, and the second one while it leads.
func TestRepeatLogsAndOutlastsEachOutage(t *testing.T) {
	withFleet(t, func(t *testing.T, f *fleet) {
		f.server.Fail(errors.New("wrong password"))
		f.start(0, time.Minute, untilDone)
		steps, logged := f.after(time.Minute)
		require.Empty(t, steps)
		require.InDelta(t, 18, strings.Count(logged, "wrong password"), 7)
		f.server.Fail(nil)
		steps, _ = f.after(maxPause)
		require.Len(t, steps, 1)

		f.server.Fail(errors.New("connection refused"))
		_, logged = f.after(time.Minute)
		require.Equal(t, 1, strings.Count(logged, "has lost a leadership"))
		require.NotContains(t, logged, "step has failed")
		f.server.Fail(nil)
		steps, _ = f.after(maxPause + ttl)
		require.Len(t, steps, 2)
	})
}

func TestRepeatLogsAServerThatDoesNotAnswer(t *testing.T) {
	for _, interval := range []time.Duration{time.Second, time.Minute} {
		withFleet(t, func(t *testing.T, f *fleet) {
			f.server.Steal("a", time.Hour)
			locker := open(t, f.server)
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
			defer cancel()
			time.AfterFunc(time.Minute, locker.Link().BlackHole)
			defer locker.Link().Heal()
			require.NoError(t, New(locker, "a").Repeat(ctx, Timing{interval, time.Hour}, ignore))
			_, logged := f.after(0)
			require.Contains(t, logged, "cannot join an election", interval)
		})
	}
}

func TestAFollowerOfRepeatWaitsForDaysWithoutALogLine(t *testing.T) {
	withFleet(t, func(t *testing.T, f *fleet) {
		f.server.Steal("a", 2*maxWait)
		election := New(open(t, f.server), "a", fencelock.Backoff(time.Minute, time.Minute))
		ctx, cancel := context.WithTimeout(t.Context(), maxWait+time.Hour)
		defer cancel()
		require.NoError(t, election.Repeat(ctx, Timing{time.Second, time.Minute}, fail))
		_, logged := f.after(0)
		require.Empty(t, logged)
	})
}

func TestAStaleStepGetsAGreaterTokenBeforeTheNextIsDue(t *testing.T) {
	withFleet(t, func(t *testing.T, f *fleet) {
		fence, seen := mem.NewFence(), fencelock.Token(time.Now().Add(time.Hour).UnixMicro())
		require.NoError(t, fence.Admit(t.Context(), "a", seen))
		f.start(0, time.Minute, func(ctx context.Context, token fencelock.Token) error {
			return fence.Admit(ctx, "a", token)
		})
		steps, _ := f.after(maxPause)
		require.Len(t, steps, 2)
		require.Greater(t, steps[1].token, seen)
	})
}

// A fence in another service, as in examples/middleware, says only that the token is stale.
func TestAStepThatFailsWithAPlainErrStaleStepsDownAtOnce(t *testing.T) {
	withFleet(t, func(t *testing.T, f *fleet) {
		f.start(0, time.Minute, func(context.Context, fencelock.Token) error {
			return fmt.Errorf("document 7: %w", fencelock.ErrStale)
		})
		require.Empty(t, f.server.Held())
		steps, _ := f.after(maxPause)
		require.Greater(t, steps[len(steps)-1].token, steps[0].token)
	})
}

func TestNoErrorOfAStepEndsRepeat(t *testing.T) {
	for _, err := range []error{
		fencelock.ErrClosed, fencelock.ErrRegressed, fencelock.ErrHeld, context.Canceled,
		&fencelock.LostError{Name: "b", Token: 1},
		&fencelock.StaleError{Name: "b", Have: 1, Want: 1 << 62},
	} {
		withFleet(t, func(t *testing.T, f *fleet) {
			stop := f.start(0, time.Minute, func(context.Context, fencelock.Token) error {
				return fmt.Errorf("another lock: %w", err)
			})
			steps, logged := f.after(90 * time.Second)
			require.Len(t, steps, 2, err)
			require.Equal(t, 2, strings.Count(logged, "\n"), logged)
			require.NoError(t, stop())
		})
	}
}

func TestRepeatReturnsAndLogsWhatCanNeverWork(t *testing.T) {
	withFleet(t, func(t *testing.T, f *fleet) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		repeat := func(e *Election, step stepFunc) error {
			return e.Repeat(ctx, Timing{time.Second, time.Second}, step)
		}
		locker, closing := open(t, f.server), open(t, f.server)
		busy := New(locker, "busy")
		go func() { _ = busy.Run(ctx, untilDone) }()
		synctest.Wait()
		time.AfterFunc(time.Minute, func() { _ = closing.Close(ctx) })
		farAhead := func(_ context.Context, token fencelock.Token) error {
			return &fencelock.StaleError{Name: "a", Have: token, Want: 1 << 62}
		}
		for want, err := range map[string]error{
			"Interval (60ns)":       New(locker, "a").Repeat(ctx, Timing{60, time.Hour}, ignore),
			"Timeout (0s)":          New(locker, "a").Repeat(ctx, Timing{time.Hour, 0}, ignore),
			"the function is nil":   repeat(New(locker, "a"), nil),
			"the Locker is nil":     repeat(New(nil, "a"), ignore),
			"the lock is empty":     repeat(New(locker, ""), ignore),
			"TTL(1ns) is too short": repeat(New(locker, "a", fencelock.TTL(1)), ignore),
			"semaphore":             repeat(New(semaphore.New(locker, 2), "a"), ignore),
			"another Run or Repeat": repeat(busy, ignore),
			"locker closed":         repeat(New(closing, "a"), ignore),
			"required minimum":      repeat(New(locker, "a"), farAhead),
		} {
			require.ErrorContains(t, err, want, want)
		}
		_, logged := f.after(0)
		require.Equal(t, 10, strings.Count(logged, "has left an election"))
	})
}

// lateTimers is a Locker whose locks are lost before WithLock hears of it, as after a pause.
type lateTimers struct{ fencelock.Locker }

type expiredLock struct{ fencelock.Lock }

func (expiredLock) Err() error { return &fencelock.LostError{Name: "a", Reason: fencelock.Expired} }

func (l lateTimers) Acquire(
	ctx context.Context, name string, opts ...fencelock.Option,
) (fencelock.Lock, error) {
	lock, err := l.Locker.Acquire(ctx, name, opts...)
	return expiredLock{lock}, err
}

func TestNoStepBeginsAfterTheLockHasExpired(t *testing.T) {
	withFleet(t, func(t *testing.T, f *fleet) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		election := New(lateTimers{open(t, f.server)}, "a")
		require.NoError(t, election.Repeat(ctx, Timing{time.Second, time.Second}, fail))
		_, logged := f.after(0)
		require.Contains(t, logged, "has lost a leadership")
		require.NotContains(t, logged, errStep.Error())
	})
}
