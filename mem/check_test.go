package mem

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/checkup"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/option"
	"github.com/fencelock/fencelock/internal/test/testlock"
)

// lockerWithDriver returns a Locker whose driver is made from this package's.
func lockerWithDriver(t *testing.T, from func(*driver) lease.Driver, opts ...fencelock.Option) *Locker {
	settings, err := lease.Options("mem.New", option.ForLocker, append(opts, fencelock.Prefix("")))
	require.NoError(t, err)
	d := &driver{NewServer(), newLink()}
	l := &Locker{lease.New(from(d), settings), d}
	t.Cleanup(func() { assert.NoError(t, l.Close(context.WithoutCancel(t.Context()))) })
	return l
}

func unchanged(d *driver) lease.Driver { return d }

func survey(questions ...checkup.Question) func(context.Context) (checkup.Report, error) {
	return func(ctx context.Context) (checkup.Report, error) { return checkup.Run(ctx, questions...) }
}

var onlyTrialOK = map[string]fencelock.Level{"trial": fencelock.LevelOK}

func TestTheTrialFailsOnAFaultyServer(t *testing.T) {
	for fault, c := range map[string]struct {
		message string
		install func(m *mutantDriver, d *driver)
	}{
		"it grants a held lock": {"two holders", func(m *mutantDriver, d *driver) {
			m.try = func(ctx context.Context, r lease.Request) (lease.Grant, error) {
				d.server.Expire(r.Key)
				return d.Try(ctx, r)
			}
		}},
		"its queue grants a held lock": {"two holders", func(m *mutantDriver, d *driver) {
			m.queue = func(ctx context.Context, r lease.Request) (lease.Grant, error) {
				d.server.Expire(r.Key)
				return d.Try(ctx, r)
			}
		}},
		"it looks first and writes later": {"two holders", func(m *mutantDriver, d *driver) {
			m.try = func(ctx context.Context, r lease.Request) (lease.Grant, error) {
				if s, err := d.Status(ctx, r.Key); err == nil && !s.Held {
					<-time.After(time.Millisecond)
					r.Shared = true
				}
				return d.Try(ctx, r)
			}
		}},
		"its tokens do not rise": {"token 7 came after token 7", func(m *mutantDriver, d *driver) {
			m.try = func(ctx context.Context, r lease.Request) (lease.Grant, error) {
				g, err := d.Try(ctx, r)
				g.First, g.Last = 7, 7
				return g, err
			}
		}},
		"it refuses renewals": {"renew", func(m *mutantDriver, _ *driver) {
			m.renew = func(_ context.Context, _ []lease.Request, _ []lease.Grant, errs []error) {
				errs[0] = errors.New("permission denied")
			}
		}},
		"it keeps released locks": {"did not get the lock|held", func(m *mutantDriver, d *driver) {
			m.release = func(ctx context.Context, r lease.Request, g lease.Grant) error {
				return d.Keep(ctx, r, g, time.Hour)
			}
		}},
		"it refuses a command": {"TIME is forbidden", func(m *mutantDriver, _ *driver) {
			m.try = func(context.Context, lease.Request) (lease.Grant, error) {
				return lease.Grant{}, lease.Definite(errors.New("TIME is forbidden"))
			}
		}},
	} {
		t.Run(fault, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := lockerWithDriver(t, func(d *driver) lease.Driver {
					m := &mutantDriver{fullDriver: d}
					c.install(m, d)
					return m
				})
				findings, err := l.Check(t.Context())
				require.NoError(t, err)
				require.Equal(t, map[string]fencelock.Level{"trial": fencelock.LevelFailure}, testlock.Findings(findings).Levels())
				require.Regexp(t, c.message, findings[0].Message)
			})
		})
	}
}

func TestTheTrialNoticesThatWaitersAreNotWoken(t *testing.T) {
	withoutQueue := func(d *driver) lease.Driver { return struct{ lease.Driver }{d} }
	warned := map[string]fencelock.Level{"trial": fencelock.LevelOK, "wake-up": fencelock.LevelWarning}
	for name, c := range map[string]struct {
		from    func(*driver) lease.Driver
		checkup lease.Checkup
		want    map[string]fencelock.Level
	}{
		"a queue":                    {unchanged, lease.Checkup{}, onlyTrialOK},
		"no wake-up arrives":         {withoutQueue, lease.Checkup{}, warned},
		"the kind of Locker polls":   {withoutQueue, lease.Checkup{Polls: true}, onlyTrialOK},
		"the driver cannot listen":   {unchanged, lease.Checkup{Listens: func(lease.Driver) bool { return false }}, warned},
		"the driver says it listens": {unchanged, lease.Checkup{Listens: func(lease.Driver) bool { return true }}, onlyTrialOK},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c.checkup.Survey = survey()
				findings, err := lockerWithDriver(t, c.from).engine.Check(t.Context(), c.checkup)
				require.NoError(t, err)
				require.Equal(t, c.want, testlock.Findings(findings).Levels())
			})
		})
	}
}

func TestTheTrialComparesTheRoundTripWithTheTTL(t *testing.T) {
	for ttl, want := range map[time.Duration]fencelock.Level{
		3 * time.Second:        "",
		time.Second:            fencelock.LevelWarning,
		300 * time.Millisecond: fencelock.LevelFailure,
	} {
		synctest.Test(t, func(t *testing.T) {
			l := lockerWithDriver(t, unchanged, fencelock.TTL(ttl), fencelock.Wait(0))
			l.Link().Delay(200 * time.Millisecond)
			findings, err := l.Check(t.Context())
			require.NoError(t, err)
			require.Contains(t, findings[0].Message, "one winner in 5 races; round trip 200.0 ms")
			require.Equal(t, want, testlock.Findings(findings).Levels()["latency"], "TTL %v", ttl)
		})
	}
}

func TestChecksLeaveABoundedNumberOfRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := NewServer()
		check := func() {
			l, err := New(server)
			assert.NoError(t, err)
			findings, err := l.Check(t.Context())
			assert.NoError(t, err)
			assert.Equal(t, onlyTrialOK, testlock.Findings(findings).Levels())
		}
		for range 10 {
			check()
		}
		require.Len(t, server.records, 2)

		var checks sync.WaitGroup
		for range 100 {
			checks.Go(check)
		}
		checks.Wait()
		require.Len(t, server.records, 32)
		require.Empty(t, server.namesInUse())
	})
}

func TestACancelledCheckLeavesNothing(t *testing.T) {
	for limit := time.Millisecond; limit < 400*time.Millisecond; limit += 7 * time.Millisecond {
		synctest.Test(t, func(t *testing.T) {
			l := lockerWithDriver(t, unchanged)
			l.Link().Delay(20 * time.Millisecond)
			ctx, cancel := context.WithTimeout(t.Context(), limit)
			defer cancel()
			began := time.Now()
			_, err := l.Check(ctx)
			require.ErrorIs(t, err, context.DeadlineExceeded)
			require.LessOrEqual(t, time.Since(began), limit+100*time.Millisecond)
			require.NoError(t, l.Close(t.Context()))
			require.Empty(t, l.driver.server.namesInUse(), "after %v", limit)

			_, err = l.Check(t.Context())
			require.ErrorIs(t, err, fencelock.ErrClosed)
		})
	}
}

// A server that falls silent is no finding about the set-up, whenever it happens.
func TestAServerThatFallsSilentEndsCheckWithAnError(t *testing.T) {
	for after := 30 * time.Millisecond; after < 400*time.Millisecond; after += 50 * time.Millisecond {
		synctest.Test(t, func(t *testing.T) {
			l := lockerWithDriver(t, unchanged)
			l.Link().Delay(20 * time.Millisecond)
			time.AfterFunc(after, l.Link().BlackHole)
			findings, err := l.Check(t.Context())
			require.Error(t, err, "after %v: %q", after, findings)
		})
	}
}

func TestCloseEndsACheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := lockerWithDriver(t, unchanged)
		l.Link().Delay(20 * time.Millisecond)
		closed := make(chan error, 1)
		time.AfterFunc(100*time.Millisecond, func() { closed <- l.Close(t.Context()) })
		_, err := l.Check(t.Context())
		require.ErrorIs(t, err, fencelock.ErrClosed)
		require.NoError(t, <-closed)
		require.Empty(t, l.driver.server.namesInUse())
	})
}

func TestTwoHoldersAreReportedEvenIfTheContextEndsDuringTheCleanUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		l := lockerWithDriver(t, func(d *driver) lease.Driver {
			return &mutantDriver{
				fullDriver: d,
				try: func(ctx context.Context, r lease.Request) (lease.Grant, error) {
					d.server.Expire(r.Key)
					return d.Try(ctx, r)
				},
				undo: func(ctx context.Context, r lease.Request) error {
					cancel()
					return d.Undo(ctx, r)
				},
			}
		})
		findings, err := l.Check(ctx)
		require.NoError(t, err)
		require.Contains(t, findings[0].Message, "two holders")
	})
}

func TestAnUnansweredSurveyEndsCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, began := lockerWithDriver(t, unchanged), time.Now()
		l.Link().BlackHole()
		_, err := l.Check(t.Context())
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Less(t, time.Since(began), time.Minute)
	})
}

func TestACancelledCheckDoesNotWaitForACleanUpThatHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, began := lockerWithDriver(t, unchanged), time.Now()
		l.Link().Delay(20 * time.Millisecond)
		time.AfterFunc(90*time.Millisecond, l.Link().BlackHole) // during the trial
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := l.Check(ctx)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.LessOrEqual(t, time.Since(began), time.Second+100*time.Millisecond)
		require.NotEmpty(t, l.driver.server.Held(), "the trial has left nothing to clean up")
	})
}
