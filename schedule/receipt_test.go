package schedule_test

import (
	"context"
	"errors"
	"log/slog"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/option"
	"github.com/fencelock/fencelock/mem"
	"github.com/fencelock/fencelock/schedule"
	"github.com/fencelock/fencelock/semaphore"
)

// everyUntil calls Every, and shuts it down late after slot.
func (f *fleet) everyUntil(
	l fencelock.Locker, slot int, late time.Duration, work func(context.Context) error,
) {
	ctx, stop := context.WithDeadline(f.t.Context(), f.due(slot).Add(late))
	defer stop()
	assert.NoError(f.t, schedule.Every(ctx, l, "report", f.period, f.job(work)))
}

// distant returns a replica whose replies take d.
func (f *fleet) distant(d time.Duration) *mem.Locker {
	l := f.replica()
	l.Link().Delay(d)
	return l
}

func (f *fleet) emptyServer() {
	for _, name := range f.server.Held() {
		f.server.Forget(name)
	}
}

func (f *fleet) outage(d time.Duration) {
	f.server.Fail(errors.New("restarting"))
	time.AfterFunc(d, func() { f.server.Fail(nil) })
}

var warning = regexp.MustCompile(`level=WARN msg="a scheduled run may be missing.* slot=\S+T([\d:]+)`)

// takeLog empties the log, and returns its lines. Of a warning, it returns only the slot's time.
func takeLog(logged *strings.Builder) (lines []string) {
	for line := range strings.Lines(logged.String()) {
		if match := warning.FindStringSubmatch(line); match != nil {
			line = match[1]
		}
		lines = append(lines, line)
	}
	logged.Reset()
	return lines
}

// newJob is the warning of a job's first slot.
const newJob = "00:00:00"

func TestTheNextWinnerReportsASlotWithoutAReplica(t *testing.T) {
	logged := captureLevel(t, slog.LevelWarn)
	for kind, wrap := range map[string]func(fencelock.Locker) fencelock.Locker{
		"no wrapper":  func(l fencelock.Locker) fencelock.Locker { return l },
		"a semaphore": func(l fencelock.Locker) fencelock.Locker { return semaphore.New(l, 1) },
		"a wrapper that sets the TTL": func(l fencelock.Locker) fencelock.Locker {
			return adding(l, fencelock.TTL(20*second))
		},
	} {
		inFleet(t, minute, func(f *fleet) {
			f.everyUntil(wrap(f.replica()), 2, 30*second, nil)
			f.sleepUntil(3, 30*second)
			f.everyUntil(wrap(f.replica()), 6, 30*second, nil)
			require.Equal(t, []int{1, 2, 4, 5, 6}, f.ran, kind)
		})
		require.Equal(t, []string{newJob, "00:03:00"}, takeLog(logged), kind)
	}
}

func TestTheNextWinnerReportsAWinnerThatHasDied(t *testing.T) {
	logged := captureLevel(t, slog.LevelWarn)
	inFleet(t, minute, func(f *fleet) {
		f.everyUntil(f.replica(), 1, 30*second, nil)
		dies := f.replica()
		f.everyUntil(dies, 2, second, crash(dies))
		f.everyUntil(f.replica(), 4, 30*second, nil)
		require.Equal(t, []int{1, 2, 3, 4}, f.ran)
	})
	require.Equal(t, []string{newJob, "00:02:00"}, takeLog(logged))
}

func TestAFailedJobIsReportedOnce(t *testing.T) {
	logged := captureLevel(t, slog.LevelWarn)
	inFleet(t, minute, func(f *fleet) {
		f.everyUntil(f.replica(), 1, 30*second, func(context.Context) error { return errors.New("no ink") })
		f.everyUntil(f.replica(), 2, 30*second, nil)
	})
	lines := takeLog(logged)
	require.Len(t, lines, 2)
	require.Contains(t, lines[1], "no ink")
}

func TestAChangedPeriodGivesOneWarning(t *testing.T) {
	logged := captureLevel(t, slog.LevelWarn)
	inFleet(t, minute, func(f *fleet) {
		f.everyUntil(f.replica(), 2, 30*second, nil)
		f.period = time.Hour
		f.everyUntil(f.replica(), 4, 30*second, nil)
	})
	require.Equal(t, []string{newJob, newJob}, takeLog(logged))
}

// The claim of the short period has ended while the long one still allows a claim.
func TestARestartWithALongerPeriodRepeatsNoSlot(t *testing.T) {
	inFleet(t, 10*second, func(f *fleet) {
		f.everyUntil(f.replica(), 6, 3*second, nil)
		f.period, f.ran = minute, nil
		f.everyUntil(f.replica(), 2, 30*second, nil)
		require.Equal(t, []int{2}, f.ran)
	})
}

func TestTheReceiptOfALongerPeriodHidesNoLoss(t *testing.T) {
	logged := captureLevel(t, slog.LevelWarn)
	inFleet(t, 24*time.Hour, func(f *fleet) {
		f.everyUntil(f.replica(), 1, 30*second, nil)
		logged.Reset()
		f.start, f.period = f.due(1), time.Hour
		for _, slot := range []int{1, 3, 6} {
			f.sleepUntil(slot, -minute)
			f.everyUntil(f.replica(), slot, minute, nil)
		}
	})
	require.Equal(t, []string{newJob, "02:00:00", "05:00:00"}, takeLog(logged))
}

func TestAShortOutageAtTheEndOfARunGivesNoWarning(t *testing.T) {
	logged := captureLevel(t, slog.LevelWarn)
	inFleet(t, minute, func(f *fleet) {
		f.everyUntil(f.replica(), 3, 30*second, func(context.Context) error { f.outage(second); return nil })
	})
	require.Equal(t, []string{newJob}, takeLog(logged))
}

// blind is a Locker whose Status fails.
type blind struct{ *mem.Locker }

func (blind) Status(context.Context, string) (fencelock.Status, error) {
	return fencelock.Status{}, errors.New("no permission")
}

func TestAReceiptThatCannotBeReadCountsAsMissing(t *testing.T) {
	logged := captureLevel(t, slog.LevelWarn)
	inFleet(t, minute, func(f *fleet) {
		f.everyUntil(f.replica(), 1, 30*second, nil)
		f.sleepUntil(2, second)
		logged.Reset()
		f.everyUntil(blind{f.replica()}, 3, 30*second, nil)
		require.Equal(t, []int{1, 3}, f.ran)
	})
	require.Contains(t, logged.String(), "no permission")
	require.Equal(t, []string{"00:02:00"}, takeLog(logged))
}

func TestARestartAcrossASlotRunsItUnlessTheServerIsEmpty(t *testing.T) {
	for server, c := range map[string]struct {
		fault func(*fleet)
		ran   []int
	}{
		"healthy":           {func(*fleet) {}, []int{1, 2}},
		"away for a second": {func(f *fleet) { f.outage(second) }, []int{1, 2}},
		"empty":             {(*fleet).emptyServer, []int{1}},
	} {
		inFleet(t, minute, func(f *fleet) {
			f.everyUntil(f.replica(), 2, -second, nil)
			f.sleepUntil(2, second)
			c.fault(f)
			f.everyUntil(f.replica(), 2, 30*second, nil)
			require.Equal(t, c.ran, f.ran, server)
		})
	}
}

// Run stands for a replica with another clock. Whichever of the two is second must find the claim.
func TestAReplicaThatStartsWithinTheMarginRepeatsNoSlotDespiteClockSkew(t *testing.T) {
	for skew := second - margin; skew < margin; skew += second {
		for offset := time.Duration(0); offset < margin; offset += second / 2 {
			inFleet(t, minute, func(f *fleet) {
				f.everyUntil(f.replica(), 1, 30*second, nil)
				var other sync.WaitGroup
				l := f.replica()
				other.Go(func() { assert.NoError(t, f.run(l, 2, skew, nil)) })
				f.sleepUntil(2, offset)
				f.everyUntil(f.replica(), 2, 30*second, nil)
				other.Wait()
				require.Equal(t, []int{1, 2}, f.ran, "skew %v at %v", skew, offset)
			})
		}
	}
}

func TestReplicasThatStartTogetherOnAnEmptyServerRepeatNoSlot(t *testing.T) {
	for _, wrapped := range []bool{false, true} {
		inFleet(t, minute, func(f *fleet) {
			f.everyUntil(f.replica(), 2, second, nil)
			f.emptyServer()
			var all sync.WaitGroup
			for range 30 {
				var l fencelock.Locker = f.distant(50 * time.Millisecond)
				if wrapped {
					l = struct{ fencelock.Locker }{l}
				}
				all.Go(func() { f.everyUntil(l, 3, 30*second, nil) })
				time.Sleep(10 * time.Millisecond)
			}
			all.Wait()
			require.Equal(t, []int{1, 2, 3}, f.ran, "wrapped: %v", wrapped)
		})
	}
}

// The new replica starts at each offset into slot 2, and the old one shuts down a little later or
// sooner.
func TestARollingDeploymentLogsNothing(t *testing.T) {
	logged := captureLevel(t, slog.LevelWarn)
	const period, latency, step = 10 * second, 30 * time.Millisecond, 20 * time.Millisecond
	for _, c := range []struct{ overlap, busy time.Duration }{
		{second, 0}, {second, 8 * second}, {-second / 2, 0},
	} {
		work := func(context.Context) error { time.Sleep(c.busy); return nil }
		for offset := time.Duration(0); offset < period; offset += step {
			inFleet(t, period, func(f *fleet) {
				var old sync.WaitGroup
				l := f.distant(latency)
				old.Go(func() {
					f.everyUntil(l, 2, offset+c.overlap, work)
					assert.NoError(t, l.Close(f.t.Context()))
				})
				f.sleepUntil(2, offset)
				f.everyUntil(f.distant(latency), 4, period/2, work)
				old.Wait()
				require.Equal(t, []int{1, 2, 3, 4}, f.ran, "%+v at %v", c, offset)
			})
			require.Equal(t, []string{newJob}, takeLog(logged), "%+v at %v", c, offset)
		}
	}
}

func TestReceiptsCostADistantReplicaWithALongJobNoSlot(t *testing.T) {
	inFleet(t, minute, func(f *fleet) {
		untilCancelled := func(ctx context.Context) error { <-ctx.Done(); return nil }
		f.everyUntil(f.distant(margin*2/3), 4, 30*second, untilCancelled)
		require.Equal(t, []int{1, 2, 3, 4}, f.ran)
	})
}

// inSession is a wrapper that makes l look like the Locker of ZooKeeper to package schedule.
func inSession(l fencelock.Locker) rewriting {
	return adding(l, func(s *option.Set) {
		if probe := s.Probe; probe != nil {
			s.Probe = func(found option.Set) { found.Fix(option.TTL); probe(found) }
		}
	})
}

func TestLocksOfASessionLeaveNoReceiptAndMissNone(t *testing.T) {
	logged := captureLevel(t, slog.LevelWarn)
	inFleet(t, minute, func(f *fleet) {
		f.everyUntil(inSession(f.replica()), 2, 30*second, nil)
		require.Equal(t, []int{1, 2}, f.ran)
		require.Empty(t, f.server.Held(), "Close would wait for a receipt")
	})
	require.Empty(t, takeLog(logged))
}

func TestAWrapperWithoutStatusFreesTheReceiptThatItHasTried(t *testing.T) {
	captureLevel(t, slog.LevelWarn)
	inFleet(t, minute, func(f *fleet) {
		f.everyUntil(struct{ fencelock.Locker }{f.replica()}, 1, 30*second, nil)
		require.Len(t, f.server.Held(), 1, "only the receipt of this run")
	})
}

func TestTheLongestNameHasReceipts(t *testing.T) {
	logged := captureLevel(t, slog.LevelWarn)
	inFleet(t, minute, func(f *fleet) {
		ctx, stop := context.WithDeadline(f.t.Context(), f.due(3).Add(30*second))
		defer stop()
		require.NoError(t, schedule.Every(ctx, f.replica(), strings.Repeat("n", 8181), minute, f.job(nil)))
	})
	require.Equal(t, []string{newJob}, takeLog(logged))
}
