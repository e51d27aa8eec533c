package lease

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/backoff"
	"github.com/fencelock/fencelock/internal/checkup"
	"github.com/fencelock/fencelock/internal/option"
)

const (
	// trialTTL replaces the Locker's TTL where that is possible. A short one could end the trial with
	// a misleading error, and with a long one a trial that crashes would block its name for long.
	trialTTL = 15 * time.Second

	// stepLimit bounds each step. It outlasts the locks of a trial that has crashed.
	stepLimit = 2 * trialTTL

	defaultSlots  = 16
	defaultRacers = 8
	races         = 5
)

// trial tries out the locks of a backend. Each of its contenders is an engine with a driver of its
// own, so that no attempt is answered inside the process.
type trial struct {
	Checkup
	checked  *Locker
	settings option.Set // of the contenders

	contenders []*Locker
	name       string
	lastToken  fencelock.Token
	roundTrip  time.Duration // of the fastest renewal

	renewalErr atomic.Pointer[error] // the latest error of a renewal
}

// violation is the error of a trial in which the server has broken a promise of the locks.
type violation string

func (v violation) Error() string { return string(v) }

func newTrial(c Checkup, checked *Locker) *trial {
	c.Slots, c.Racers = cmp.Or(c.Slots, defaultSlots), cmp.Or(c.Racers, defaultRacers)
	s := checked.defaults
	s.MinToken, s.MinHold, s.Shared, s.Observers = 0, 0, false, nil
	s.BackoffMin, s.BackoffMax = defaultBackoffMin, defaultBackoffMax
	s.Wait = stepLimit
	s.Give(option.Wait)
	if !s.Fixed(option.TTL) {
		s.TTL = trialTTL
	}
	t := &trial{Checkup: c, checked: checked, settings: s}
	fencelock.Observe(func(_ context.Context, e fencelock.Event) {
		if e.Kind == fencelock.EventRenew && e.Err != nil {
			t.renewalErr.Store(&e.Err)
		}
	})(&t.settings)
	return t
}

// withCause adds to an error of the trial whether a renewal was refused or got no answer. The loss
// of a lock does not say that, and a server that has only stalled is no failure.
func (t *trial) withCause(err error) error {
	if cause := t.renewalErr.Load(); err != nil && cause != nil {
		return fmt.Errorf("%w (a renewal has failed: %w)", err, *cause)
	}
	return err
}

// run returns the findings of a trial that has passed. The caller must call close.
func (t *trial) run(ctx context.Context) (none checkup.Report, err error) {
	guard, err := t.addGuard()
	if err != nil {
		return none, err
	}
	field := make([]*Locker, t.Racers)
	for i := range field {
		if field[i], err = t.addContender(t.NewDriver, t.settings); err != nil {
			return none, err
		}
	}
	slot, err := t.takeSlot(ctx, guard)
	if err != nil {
		return none, err
	}
	if err = t.holdAndRenew(ctx, field[0], field[1]); err != nil {
		return none, err
	}
	woken, err := t.handOver(ctx, field[0], field[1])
	if err != nil {
		return none, err
	}
	won, err := t.race(ctx, field)
	if err != nil {
		return none, err
	}
	t.postponeIdle() // until here, the slot has kept the session in use
	if err = releaseInTrial(ctx, slot); err != nil {
		return none, err
	}
	return t.report(ctx, won, woken)
}

func (t *trial) report(ctx context.Context, racesWon int, woken bool) (checkup.Report, error) {
	roundTrip, ttl := fmt.Sprintf("%.1f ms", t.roundTrip.Seconds()*1000), t.checked.defaults.TTL
	var latency, wakeUp checkup.Answer
	slow := fmt.Sprintf("a renewal takes %s, more than a tenth of the TTL of %v, so holders can lose their locks", roundTrip, ttl)
	longer := fmt.Sprintf("raise the TTL to %ds; the lock of a holder that crashes then stays taken for that long", (30*t.roundTrip)/time.Second+1)
	switch {
	case t.roundTrip > ttl/2:
		latency = checkup.Failure(slow, longer)
	case t.roundTrip > ttl/10:
		latency = checkup.Warning(slow, longer)
	}
	if !woken && !t.Polls {
		wakeUp = checkup.Warning("the server does not wake waiters, so they poll, and get a free lock late",
			cmp.Or(t.WakeFix, "let the server's notifications through; see the backend's page"))
	}
	passed := checkup.Report{Findings: []fencelock.Finding{{
		ID: checkup.Trial, Level: fencelock.LevelOK,
		Message: fmt.Sprintf("acquired, renewed and handed over; one winner in %d races; round trip %s", racesWon, roundTrip),
	}}}
	measured, err := checkup.Run(ctx, checkup.Known("latency", latency), checkup.Known(checkup.WakeUp, wakeUp))
	return passed.And(measured), err
}

func (t *trial) addGuard() (*Locker, error) {
	if t.NewGuard == nil {
		return t.addContender(t.NewDriver, t.settings)
	}
	s := t.settings
	s.TTL = trialTTL
	return t.addContender(t.NewGuard, s)
}

func (t *trial) addContender(newDriver func(option.Set) (Driver, error), s option.Set) (l *Locker, err error) {
	d := t.checked.driver
	if newDriver != nil {
		if d, err = newDriver(s); err != nil {
			return nil, err
		}
	}
	l = New(d, s)
	if newDriver == nil {
		l.idle.driver = nil // Idle may end a session while a job of the checked Locker releases its lock
	}
	t.contenders = append(t.contenders, l)
	return l, nil
}

// postponeIdle lets the checked Locker count the trial as a use of the driver that it has lent.
func (t *trial) postponeIdle() {
	if t.NewDriver == nil {
		t.checked.mu.Lock()
		defer t.checked.mu.Unlock()
		t.checked.startIdleTimerLocked()
	}
}

// close frees whatever the contenders still have. What that leaves behind expires.
func (t *trial) close() {
	ctx, cancel := context.WithTimeout(context.Background(), stepLimit)
	defer cancel()
	var closing sync.WaitGroup
	for _, l := range t.contenders {
		closing.Go(func() { _ = l.Close(ctx) })
	}
	closing.Wait()
	t.postponeIdle()
}

// takeSlot sets t.name to a name that no other trial uses while the returned lock is held. Slot 0
// comes first, so that checks leave few records, however often they run. The others come in random
// order, because the first use of a name takes seconds on some stores.
func (t *trial) takeSlot(ctx context.Context, l *Locker) (fencelock.Lock, error) {
	nameOf := func(i int) string { return fmt.Sprintf("fencelock-check/%d", i) }
	slot, err := tryInTrial(ctx, l, nameOf(0))
	awaited := rand.N(t.Slots)
	for _, i := range rand.Perm(t.Slots - 1) {
		if !errors.Is(err, fencelock.ErrHeld) {
			break
		}
		slot, err = tryInTrial(ctx, l, nameOf(i+1))
		if err != nil && !errors.Is(err, fencelock.ErrHeld) && !t.interrupted(err) {
			awaited, err = 0, fencelock.ErrHeld // the account may have been granted only that name
			break
		}
	}
	if errors.Is(err, fencelock.ErrHeld) {
		slot, err = l.Acquire(ctx, nameOf(awaited), fencelock.Wait(10*stepLimit))
	}
	if err == nil {
		t.name = slot.Name() + "/trial"
	}
	return slot, err
}

// holdAndRenew lets holder acquire and renew the lock, and sees that other is refused meanwhile.
func (t *trial) holdAndRenew(ctx context.Context, holder, other *Locker) error {
	held, err := t.acquire(ctx, holder)
	if err != nil {
		return err
	}
	for range 3 {
		took, renewErr := holder.renewNow(ctx, t.name, held)
		if renewErr != nil {
			return renewErr
		}
		t.roundTrip = min(took, cmp.Or(t.roundTrip, took))
	}
	switch _, err = tryInTrial(ctx, other, t.name); {
	case err == nil:
		return twoHolders(held)
	case !errors.Is(err, fencelock.ErrHeld):
		return err
	}
	return releaseInTrial(ctx, held)
}

// twoHolders is the error for a grant that came while first had not been released.
func twoHolders(first fencelock.Lock) error {
	if err := first.Err(); err != nil {
		return err
	}
	return violation("the server granted a lock that was held, so there can be two holders")
}

// renewNow makes the renewal of a held lock due, and returns how long it took.
func (l *Locker) renewNow(ctx context.Context, name string, held fencelock.Lock) (took time.Duration, err error) {
	asked := time.Now()
	limited, cancel := context.WithTimeout(ctx, stepLimit)
	defer cancel()
	scheduled := false
	err = pollUntil(limited, func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		e := l.onlyEntryLocked()
		if e == nil || e.lease == nil {
			return true
		}
		if !scheduled && !e.lease.renewing {
			scheduled, l.latency = true, 0
			l.moveRenewalLocked(e.lease, asked)
			l.setRenewTimerLocked()
		}
		took = l.latency
		return scheduled && !e.lease.renewing && !e.lease.checkAt.Equal(asked) && !e.lease.grant.Since.Before(asked)
	})
	if err = cmp.Or(err, held.Err()); err != nil {
		return 0, wrap("renew", name, err)
	}
	return took, nil
}

// onlyEntryLocked returns the entry of a contender, which never has more than one, or nil.
func (l *Locker) onlyEntryLocked() *entry {
	for _, e := range l.entries {
		return e
	}
	return nil
}

// race lets all contenders try for the free lock at once, and returns how many races had a winner.
// A race may have none, as when the nodes of Redlock split their votes.
func (t *trial) race(ctx context.Context, field []*Locker) (won int, err error) {
	pauses := backoff.Backoff{Min: defaultBackoffMin, Max: defaultBackoffMax, Jitter: backoff.Half}
	began := time.Now()
	for round := 0; won < races && round < 4*races; round++ {
		if won >= 2 && time.Since(began) > trialTTL {
			break // some stores take seconds for each race
		}
		winner, raceErr := t.raceOnce(ctx, field)
		switch {
		case raceErr != nil:
			return won, raceErr
		case winner == nil:
			err = pauses.Sleep(ctx)
		default:
			won++
			if err = t.checkToken(winner); err == nil {
				err = releaseInTrial(ctx, winner)
			}
		}
		if err != nil {
			return won, err
		}
	}
	if won == 0 {
		return 0, fmt.Errorf("in %d races for a free lock, all %d attempts were refused", 4*races, len(field))
	}
	return won, nil
}

func (t *trial) raceOnce(ctx context.Context, field []*Locker) (winner fencelock.Lock, err error) {
	locks, errs := make([]fencelock.Lock, len(field)), make([]error, len(field))
	start := make(chan struct{})
	var running sync.WaitGroup
	for i, l := range field {
		running.Go(func() {
			<-start
			locks[i], errs[i] = tryInTrial(ctx, l, t.name)
		})
	}
	close(start)
	running.Wait()
	for i, k := range locks {
		switch {
		case errors.Is(errs[i], fencelock.ErrHeld):
		case errs[i] != nil:
			err = errs[i]
		case winner == nil:
			winner = k
		case k.Err() != nil:
			return nil, k.Err()
		default:
			return nil, twoHolders(winner)
		}
	}
	return winner, err
}

func (t *trial) acquire(ctx context.Context, l *Locker) (fencelock.Lock, error) {
	k, err := l.Acquire(ctx, t.name)
	if err != nil {
		return nil, err
	}
	return k, t.checkToken(k)
}

// checkToken must see every grant for t.name, in their order.
func (t *trial) checkToken(k fencelock.Lock) error {
	if k.Token() <= t.lastToken {
		return violation(fmt.Sprintf("token %d came after token %d, so a fence cannot refuse a former holder", k.Token(), t.lastToken))
	}
	t.lastToken = k.Token()
	return nil
}

// tryInTrial is TryAcquire, but waits while a server that limits its rate gives no decision.
func tryInTrial(ctx context.Context, l *Locker, name string) (fencelock.Lock, error) {
	ctx, cancel := context.WithTimeout(ctx, stepLimit)
	defer cancel()
	pauses := backoff.Backoff{Min: 500 * time.Millisecond, Max: 4 * time.Second, Jitter: backoff.Half}
	for {
		k, err := l.TryAcquire(ctx, name)
		if _, delayed := errors.AsType[Delay](err); !delayed || pauses.Sleep(ctx) != nil {
			return k, err
		}
	}
}

// releaseInTrial waits for the result of a release, also on a server that is busy.
func releaseInTrial(ctx context.Context, k fencelock.Lock) error {
	ctx, cancel := context.WithTimeout(ctx, stepLimit)
	defer cancel()
	began := time.Now()
	err := k.Release(ctx)
	if err != nil && ctx.Err() == nil {
		err = k.Release(ctx)
	}
	if errors.Is(err, fencelock.ErrLost) && time.Since(began) > trialTTL/2 {
		err = fmt.Errorf("%w (the release came too late: %w)", err, context.DeadlineExceeded)
	}
	return err
}

// pollUntil waits for a condition inside this process.
func pollUntil(ctx context.Context, condition func() bool) error {
	pauses := backoff.Backoff{Min: 200 * time.Microsecond, Max: 10 * time.Millisecond}
	for !condition() {
		if err := pauses.Sleep(ctx); err != nil {
			return err
		}
	}
	return nil
}
