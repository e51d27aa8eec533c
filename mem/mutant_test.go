package mem

import (
	"cmp"
	"context"
	"errors"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/option"
	"github.com/fencelock/fencelock/locktest"
)

// These tests check the conformance suite itself: it must fail for a backend that
// breaks a promise. Each mutant is the driver of this package with one fault, and
// lists the cases of the suite that must fail.
//
// If you add a case to the suite, add a mutant that it finds.

// fullDriver has all the methods of driver that the engine may use.
type fullDriver interface {
	lease.Driver
	lease.Queuer
	lease.Keeper
	lease.Sharer
	lease.Inspector
}

// mutantDriver is a driver in which some methods are replaced.
type mutantDriver struct {
	fullDriver
	try       func(context.Context, lease.Request) (lease.Grant, error)
	queue     func(context.Context, lease.Request) (lease.Grant, error)
	renew     func(context.Context, []lease.Request, []lease.Grant, []error)
	release   func(context.Context, lease.Request, lease.Grant) error
	keep      func(context.Context, lease.Request, lease.Grant, time.Duration) error
	undo      func(context.Context, lease.Request) error
	status    func(context.Context, string) (fencelock.Status, error)
	breakLock func(context.Context, string, fencelock.Token) error
}

func (m *mutantDriver) Try(ctx context.Context, r lease.Request) (lease.Grant, error) {
	if m.try != nil {
		return m.try(ctx, r)
	}
	return m.fullDriver.Try(ctx, r)
}

func (m *mutantDriver) Queue(ctx context.Context, r lease.Request) (lease.Grant, error) {
	if m.queue != nil {
		return m.queue(ctx, r)
	}
	return m.fullDriver.Queue(ctx, r)
}

func (m *mutantDriver) Renew(ctx context.Context, rs []lease.Request, gs []lease.Grant, errs []error) {
	if m.renew != nil {
		m.renew(ctx, rs, gs, errs)
		return
	}
	m.fullDriver.Renew(ctx, rs, gs, errs)
}

func (m *mutantDriver) Release(ctx context.Context, r lease.Request, g lease.Grant) error {
	if m.release != nil {
		return m.release(ctx, r, g)
	}
	return m.fullDriver.Release(ctx, r, g)
}

func (m *mutantDriver) Keep(ctx context.Context, r lease.Request, g lease.Grant, left time.Duration) error {
	if m.keep != nil {
		return m.keep(ctx, r, g, left)
	}
	return m.fullDriver.Keep(ctx, r, g, left)
}

func (m *mutantDriver) Undo(ctx context.Context, r lease.Request) error {
	if m.undo != nil {
		return m.undo(ctx, r)
	}
	return m.fullDriver.Undo(ctx, r)
}

func (m *mutantDriver) Status(ctx context.Context, key string) (fencelock.Status, error) {
	if m.status != nil {
		return m.status(ctx, key)
	}
	return m.fullDriver.Status(ctx, key)
}

func (m *mutantDriver) Break(ctx context.Context, key string, first fencelock.Token) error {
	if m.breakLock != nil {
		return m.breakLock(ctx, key, first)
	}
	return m.fullDriver.Break(ctx, key, first)
}

// runOnServer calls do on the server, for faults that need a request which the real
// driver never sends.
func runOnServer(ctx context.Context, d *driver, do func(now time.Time)) error {
	_, err := roundTrip(ctx, d, func(now time.Time) (struct{}, error) {
		do(now)
		return struct{}{}, nil
	})
	return err
}

type mutant struct {
	fault     string
	mustFail  string // names of the cases, separated by spaces
	installIn func(m *mutantDriver, d *driver)
}

var mutants = slices.Concat(plainMutants, combinationMutants)

var plainMutants = []mutant{
	{rareGrant, "EachAcquireGetsHigherToken", func(m *mutantDriver, d *driver) {
		m.try = func(ctx context.Context, r lease.Request) (lease.Grant, error) {
			g, err := d.Try(ctx, r)
			if errors.Is(err, fencelock.ErrHeld) && refusals.Add(1)%20 == 1 {
				d.server.Expire(r.Key)
				return d.Try(ctx, r)
			}
			return g, err
		}
	}},
	{"waiters of older processes are served first", "FairWithPasses FairWithoutPasses", func(m *mutantDriver, d *driver) {
		rank := processRanks.last.Add(1)
		m.queue = func(ctx context.Context, r lease.Request) (lease.Grant, error) {
			processRanks.ofAttempt.Store(r.Attempt, rank)
			return d.Queue(ctx, r)
		}
		m.release = func(ctx context.Context, r lease.Request, g lease.Grant) error {
			d.server.mu.Lock()
			slices.SortStableFunc(d.server.records[r.Key].queue, func(a, b *waiter) int {
				x, _ := processRanks.ofAttempt.Load(a.Attempt)
				y, _ := processRanks.ofAttempt.Load(b.Attempt)
				return cmp.Compare(x.(int64), y.(int64))
			})
			d.server.mu.Unlock()
			return d.Release(ctx, r, g)
		}
	}},
	{"Release reports a time-out at once", "WaiterGetsReleasedLock", func(m *mutantDriver, d *driver) {
		var asked sync.Map
		m.release = func(ctx context.Context, r lease.Request, g lease.Grant) error {
			if _, again := asked.LoadOrStore(r.Attempt, true); !again {
				return context.DeadlineExceeded
			}
			return d.Release(ctx, r, g)
		}
	}},
	{"Release does nothing", "CloseWaitsForRunningFunction CloseInsideFunctionKeepsLock", func(m *mutantDriver, _ *driver) {
		m.release = func(context.Context, lease.Request, lease.Grant) error { return nil }
	}},
	{"Release does not compare the owner", "FormerHolderCannotDisturbNextHolder", func(m *mutantDriver, d *driver) {
		m.release = func(ctx context.Context, r lease.Request, g lease.Grant) error {
			d.server.Expire(r.Key)
			return d.Release(ctx, r, g)
		}
	}},
	{"Undo does not compare the owner", "LateReleaseKeepsNextHolder", func(m *mutantDriver, d *driver) {
		m.undo = func(ctx context.Context, r lease.Request) error {
			return runOnServer(ctx, d, func(now time.Time) {
				_ = d.server.endAttemptLocked(r, 0, now)
				rec := d.server.recordLocked(r.Key, now)
				rec.holders = nil
				d.server.updateLocked(rec, now)
			})
		}
	}},
	{"Renew takes the lock back", "RenewalDoesNotRecreateLock FormerHolderCannotDisturbNextHolder ReacquiredLockIsRenewed", func(m *mutantDriver, d *driver) {
		m.renew = func(ctx context.Context, rs []lease.Request, gs []lease.Grant, errs []error) {
			_ = runOnServer(ctx, d, func(now time.Time) {
				for i, r := range rs {
					rec := d.server.recordLocked(r.Key, now)
					rec.holders = []holder{{r.Attempt, "", now.Add(r.TTL)}}
					errs[i], gs[i].Since = nil, time.Now()
				}
			})
		}
	}},
	{"Undo does not stop the attempt from coming back", "CancelledAttemptCannotComeBack", func(m *mutantDriver, d *driver) {
		m.undo = func(ctx context.Context, r lease.Request) error {
			return runOnServer(ctx, d, func(now time.Time) {
				_ = d.server.endAttemptLocked(r, 0, now)
				d.server.recordLocked(r.Key, now).tombstones = nil
			})
		}
	}},
	{"Undo does nothing", "CancelledAcquireFreesTheLockAtOnce FailedAcquireLeavesNothing QueuedAcquireReturnsInTime CloseUndoesPendingAttempts", func(m *mutantDriver, _ *driver) {
		m.undo = func(context.Context, lease.Request) error { return nil }
	}},
	{"the TTL of a grant counts from the reply", "LossReportedInTimeAfterSlowGrant", func(m *mutantDriver, d *driver) {
		m.try = func(ctx context.Context, r lease.Request) (lease.Grant, error) {
			g, err := d.Try(ctx, r)
			g.Since = time.Now()
			return g, err
		}
	}},
	{"the TTL of a queued grant counts from the reply", "LossReportedInTimeAfterSlowQueuedGrant", func(m *mutantDriver, d *driver) {
		m.queue = func(ctx context.Context, r lease.Request) (lease.Grant, error) {
			g, err := d.Queue(ctx, r)
			g.Since = time.Now()
			return g, err
		}
	}},
	{"the TTL of a renewal counts from the reply", "LossReportedInTimeAfterSlowRenewal", func(m *mutantDriver, d *driver) {
		m.renew = func(ctx context.Context, rs []lease.Request, gs []lease.Grant, errs []error) {
			d.Renew(ctx, rs, gs, errs)
			for i := range gs {
				if errs[i] == nil {
					gs[i].Since = time.Now()
				}
			}
		}
	}},
	{"Renew reports a failed renewal as confirmed", "LossReportedInTimeAfterFreeze LossReportedInTimeAfterBlackHole LossReportedInTimeAfterCut", func(m *mutantDriver, d *driver) {
		m.renew = func(ctx context.Context, rs []lease.Request, gs []lease.Grant, errs []error) {
			d.Renew(ctx, rs, gs, errs)
			for i, err := range errs {
				if err != nil && !errors.Is(err, fencelock.ErrLost) {
					errs[i], gs[i].Since = nil, time.Now()
				}
			}
		}
	}},
	{"Renew reports a failed renewal as a loss", "LockSurvivesShortOutage LossReportedInTimeAfterCut", func(m *mutantDriver, d *driver) {
		m.renew = func(ctx context.Context, rs []lease.Request, gs []lease.Grant, errs []error) {
			d.Renew(ctx, rs, gs, errs)
			for i, err := range errs {
				if err != nil {
					errs[i] = &fencelock.LostError{Reason: fencelock.SessionGone, Cause: err}
				}
			}
		}
	}},
	{"Renew does nothing", "LockOutlivesAcquireContext LosingOneLockKeepsOthers LockOfRunningFunctionOutlastsClose", func(m *mutantDriver, _ *driver) {
		m.renew = func(_ context.Context, _ []lease.Request, _ []lease.Grant, errs []error) {
			for i := range errs {
				errs[i] = errors.New("not sent")
			}
		}
	}},
	{"Release resets the token counter", "TokensRise EachAcquireGetsHigherToken", func(m *mutantDriver, d *driver) {
		m.release = func(ctx context.Context, r lease.Request, g lease.Grant) error {
			err := d.Release(ctx, r, g)
			d.server.mu.Lock()
			d.server.clockStep -= time.Second // otherwise the clock would make up for it
			d.server.records[r.Key].highest = 0
			d.server.mu.Unlock()
			return err
		}
	}},
	{"Try and Queue ignore the context", "AcquireReturnsInTimeAfterBlackHole CancelledAcquireFreesTheLockAtOnce", func(m *mutantDriver, d *driver) {
		m.try = func(ctx context.Context, r lease.Request) (lease.Grant, error) {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 3*time.Second)
			defer cancel()
			return d.Try(ctx, r)
		}
		m.queue = m.try
	}},
	{"Try turns every error into ErrHeld", "ServerErrorsAreNotErrHeld AcquireReturnsInTimeWithoutServer", func(m *mutantDriver, d *driver) {
		m.try = func(ctx context.Context, r lease.Request) (lease.Grant, error) {
			g, err := d.Try(ctx, r)
			if err != nil {
				err = fencelock.ErrHeld
			}
			return g, err
		}
	}},
	{"Try leaves a refused attempt in the queue", "TryAcquireReturnsErrHeld FailedAcquireLeavesNothing", func(m *mutantDriver, d *driver) {
		m.try = func(ctx context.Context, r lease.Request) (lease.Grant, error) {
			g, err := d.Try(ctx, r)
			if errors.Is(err, fencelock.ErrHeld) {
				d.poll(r, func(lease.Grant, error) {})
			}
			return g, err
		}
	}},
	{"names are case-insensitive", "NamesAreIndependent", func(m *mutantDriver, d *driver) {
		m.try = func(ctx context.Context, r lease.Request) (lease.Grant, error) {
			r.Key = strings.ToLower(r.Key)
			return d.Try(ctx, r)
		}
	}},
	{"every MinToken is accepted", "MinTokenFarAheadIsRefused", func(m *mutantDriver, d *driver) {
		raiseCounter := func(ctx context.Context, r lease.Request) {
			_ = runOnServer(ctx, d, func(now time.Time) {
				rec := d.server.recordLocked(r.Key, now)
				rec.highest = max(rec.highest, r.Min-1)
			})
		}
		m.try = func(ctx context.Context, r lease.Request) (lease.Grant, error) {
			raiseCounter(ctx, r)
			return d.Try(ctx, r)
		}
		m.queue = func(ctx context.Context, r lease.Request) (lease.Grant, error) {
			raiseCounter(ctx, r)
			return d.Queue(ctx, r)
		}
	}},
	{"requests go on after Release", "NoRenewalAfterRelease", func(m *mutantDriver, d *driver) {
		m.release = func(ctx context.Context, r lease.Request, g lease.Grant) error {
			time.AfterFunc(time.Second, func() {
				_ = m.release(context.WithoutCancel(ctx), r, g)
			})
			return d.Release(ctx, r, g)
		}
	}},
	{"Try takes the lock from its holder", "TryAcquireReturnsErrHeld EachAcquireGetsHigherToken NamesAreIndependent SharedAndExclusiveLocksMix NewNamesHaveOneHolder WaiterGetsReleasedLock", func(m *mutantDriver, d *driver) {
		m.try = func(ctx context.Context, r lease.Request) (lease.Grant, error) {
			d.server.Expire(r.Key)
			return d.Try(ctx, r)
		}
	}},
	{"Release leaks a goroutine", "IdleLockerKeepsNothing", func(m *mutantDriver, d *driver) {
		m.release = func(ctx context.Context, r lease.Request, g lease.Grant) error {
			go func() { <-d.link.disconnected }()
			return d.Release(ctx, r, g)
		}
	}},
	{"Break ends any lease", "BreakEndsOnlyOneLease", func(m *mutantDriver, d *driver) {
		m.breakLock = func(ctx context.Context, key string, _ fencelock.Token) error {
			s, err := d.Status(ctx, key)
			return errors.Join(err, d.Break(ctx, key, s.Token))
		}
	}},
	{"Release returns nil after Break", "ReleaseReportsBreak", func(m *mutantDriver, d *driver) {
		m.breakLock = func(ctx context.Context, key string, first fencelock.Token) error {
			return runOnServer(ctx, d, func(now time.Time) {
				if rec := d.server.recordLocked(key, now); rec.first == first && len(rec.holders) > 0 {
					_ = d.server.endAttemptLocked(lease.Request{Key: key, Attempt: rec.holders[0].attempt}, 0, now)
				}
			})
		}
	}},
	{"after Break the next waiter waits for the TTL", "ReleaseReportsBreak", func(m *mutantDriver, d *driver) {
		m.breakLock = func(ctx context.Context, key string, first fencelock.Token) error {
			return runOnServer(ctx, d, func(now time.Time) {
				if rec := d.server.recordLocked(key, now); rec.first == first {
					rec.addTombstoneLocked(rec.holders[0].attempt, false)
					rec.holders = []holder{{nobody, "", now.Add(7 * time.Second)}}
					d.server.updateLocked(rec, now)
				}
			})
		}
	}},
	{"Break does nothing", "BreakEndsOnlyOneLease", func(m *mutantDriver, _ *driver) {
		m.breakLock = func(context.Context, string, fencelock.Token) error { return nil }
	}},
	{"Status returns the previous result", "StatusDescribesLock", func(m *mutantDriver, d *driver) {
		var previous fencelock.Status
		m.status = func(ctx context.Context, key string) (fencelock.Status, error) {
			current, err := d.Status(ctx, key)
			result := previous
			previous = current
			return result, err
		}
	}},
	{"Queue returns an expired grant as a new one", "AcquireNeverReturnsExpiredLock", func(m *mutantDriver, d *driver) {
		m.queue = func(ctx context.Context, r lease.Request) (lease.Grant, error) {
			g, err := d.Queue(ctx, r)
			g.Since = time.Now()
			return g, err
		}
	}},
	{"MinHold does nothing", "MinHoldKeepsLockTaken", func(m *mutantDriver, d *driver) {
		m.keep = func(ctx context.Context, r lease.Request, g lease.Grant, _ time.Duration) error {
			return d.Release(ctx, r, g)
		}
	}},
	{"Break does not end a lock that is kept", "MinHoldEnds", func(m *mutantDriver, d *driver) {
		m.breakLock = func(context.Context, string, fencelock.Token) error { return nil }
	}},
	{"all processes are described alike", "OthersSeeHolder", func(m *mutantDriver, d *driver) {
		m.try = func(ctx context.Context, r lease.Request) (lease.Grant, error) {
			r.Holder = "somebody"
			return d.Try(ctx, r)
		}
	}},
	{"the holder's text takes a request", "ShortLocksNeedNoRequestForHolder", func(m *mutantDriver, d *driver) {
		m.try = func(ctx context.Context, r lease.Request) (lease.Grant, error) {
			if r.Holder != "" {
				_, _ = d.Status(ctx, r.Key)
			}
			return d.Try(ctx, r)
		}
	}},
	{"all who share a lock have their own tokens", "SharedLocksExcludeExclusiveOnes SharedTokenSatisfiesEqualMinToken", func(m *mutantDriver, d *driver) {
		m.try = func(ctx context.Context, r lease.Request) (lease.Grant, error) {
			g, err := d.Try(ctx, r)
			if r.Shared && err == nil {
				g.First += fencelock.Token(processRanks.last.Add(1))
				g.Last = g.First
			}
			return g, err
		}
	}},
	{"shared locks are granted although somebody waits for the exclusive one", "SharedLocksWaitBehindExclusiveWaiter", func(m *mutantDriver, d *driver) {
		m.try = func(ctx context.Context, r lease.Request) (lease.Grant, error) {
			if r.Shared {
				_ = runOnServer(ctx, d, func(now time.Time) { d.server.recordLocked(r.Key, now).queue = nil })
			}
			return d.Try(ctx, r)
		}
	}},
	{"when a waiter gives up, those behind it are not served", "SharedLocksFollowWhenExclusiveWaiterGivesUp", func(m *mutantDriver, d *driver) {
		m.undo = func(ctx context.Context, r lease.Request) error {
			return runOnServer(ctx, d, func(now time.Time) {
				rec := d.server.recordLocked(r.Key, now)
				rec.addTombstoneLocked(r.Attempt, false)
				rec.queue = slices.DeleteFunc(rec.queue, func(w *waiter) bool { return w.Attempt == r.Attempt })
			})
		}
	}},
	{"a waiter that has died keeps its place", "DeadWaiterKeepsNobodyOut", func(m *mutantDriver, d *driver) {
		m.queue = func(ctx context.Context, r lease.Request) (lease.Grant, error) {
			r.TTL = time.Hour
			return d.Queue(ctx, r)
		}
	}},
	{"a renewal renews all who share the lock", "SharedLocksExpireOneByOne", func(m *mutantDriver, d *driver) {
		m.renew = func(ctx context.Context, rs []lease.Request, gs []lease.Grant, errs []error) {
			_ = runOnServer(ctx, d, func(now time.Time) {
				for _, r := range rs {
					for i := range d.server.recordLocked(r.Key, now).holders {
						d.server.records[r.Key].holders[i].expires = now.Add(r.TTL)
					}
				}
			})
			d.Renew(ctx, rs, gs, errs)
		}
	}},
	{"Break ends only one of the shared locks", "BreakEndsAllSharedLocks", func(m *mutantDriver, d *driver) {
		m.breakLock = func(ctx context.Context, key string, first fencelock.Token) error {
			return runOnServer(ctx, d, func(now time.Time) {
				if rec := d.server.recordLocked(key, now); rec.first == first && len(rec.holders) > 0 {
					rec.holders = rec.holders[1:]
				}
			})
		}
	}},
}

// rareGrant is a fault that a second run of the case would not show.
const rareGrant = "one refusal in twenty becomes a grant"

var refusals atomic.Int64 // of all Lockers

// processRanks remembers which process made an attempt. A lower number means an older
// process.
var processRanks struct {
	last      atomic.Int64
	ofAttempt sync.Map
}

const mutantEnv = "FENCELOCK_MEM_MUTANT"

// TestMutant runs the suite on the mutant that mutantEnv names. TestMutants starts it
// in another process, because it should fail. Otherwise it does nothing.
func TestMutant(t *testing.T) {
	for _, mutant := range mutants {
		if mutant.fault != os.Getenv(mutantEnv) {
			continue
		}
		locktest.Run(t, newBackend(NewServer(), func(s *Server, opts ...fencelock.Option) (*Locker, error) {
			l, err := New(s, opts...)
			if err != nil {
				return nil, err
			}
			settings, err := lease.Options("mem.New", option.ForLocker, append([]fencelock.Option{fencelock.Prefix("")}, opts...))
			if err != nil {
				return nil, err
			}
			d := l.driver
			m := &mutantDriver{fullDriver: d}
			mutant.installIn(m, d)
			l.engine = lease.New(m, settings)
			return l, nil
		}))
	}
}

func TestMutants(t *testing.T) {
	slots := make(chan struct{}, 6)
	var running sync.WaitGroup
	for _, mutant := range mutants {
		if testing.Short() && mutant.fault != rareGrant {
			continue
		}
		slots <- struct{}{}
		running.Go(func() {
			defer func() { <-slots }()
			t.Run(mutant.fault, func(t *testing.T) { checkMutantIsFound(t, mutant.fault, strings.Fields(mutant.mustFail)) })
		})
	}
	running.Wait()
}

// checkMutantIsFound checks that every one of the cases fails for the mutant. It runs them once,
// with the settings that users of the suite have.
func checkMutantIsFound(t *testing.T, fault string, cases []string) {
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestMutant$/^("+strings.Join(cases, "|")+")$")
	cmd.Env = append(os.Environ(), mutantEnv+"="+fault)
	output, _ := cmd.CombinedOutput() // fails, as it should
	for _, name := range cases {
		if !strings.Contains(string(output), "--- FAIL: TestMutant/"+name+" ") {
			t.Errorf("the case %s of package locktest passed, but must fail for this fault:\n%s", name, output)
		}
	}
}
