package locktest

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/fencelock/fencelock"
)

// lossScenario is one way in which a process loses its locks because its renewals no
// longer reach the server, or are no longer confirmed.
type lossScenario struct {
	disturb func(Link)

	// options are those of the locks that get lost.
	options []fencelock.Option

	// slowReplies delays all replies from the beginning. The TTL must count from the
	// request. If a backend counts it from the reply, it reports the loss too late.
	slowReplies bool

	// queued makes the process wait for its locks. A backend with a queue grants them in
	// another way than free ones.
	queued bool

	// afterRenewal disturbs the link after the first renewal, not right after the
	// grant.
	afterRenewal bool

	// detection is how much later than the server the holder may notice the loss. It is
	// 0 if the holder knows the deadline in advance.
	detection time.Duration
}

// check verifies that the holder is notified before somebody else gets the lock, but
// not before its deadline. With some libraries, holders learn of the loss minutes after
// the next holder has started (consul#18271).
func (scenario lossScenario) check(t *tester) {
	// Closing Lost may take ten times the safety margin of the deadline on a busy machine.
	tolerance := t.backend.TTL/10 + 20*time.Millisecond + scenario.detection
	ttl, locked := t.backend.TTL, 50
	if scenario.slowReplies { // the replies on one connection are delayed one after the other
		ttl, locked = 2*t.backend.TTL, 8
	}
	l, link := t.newLockerWithLink(t.ttl(ttl))
	other, names := t.newLocker(), t.newNamesUpTo(locked)
	if scenario.slowReplies {
		link.Delay(ttl / 12) // backends must cope with replies that take a tenth of the TTL
	}
	if scenario.queued {
		for _, lock := range t.acquireAll(other, names) {
			time.AfterFunc(t.backend.TTL, func() { t.release(lock) })
		}
	}
	locks := t.acquireAll(l, names, scenario.options...)
	deadlines := make(map[string]time.Time) // a renewal can only move them later
	for name, lock := range locks {
		deadlines[name] = time.Now().Add(lock.Valid())
	}
	if scenario.afterRenewal {
		t.waitUntil("all locks are renewed", ttl+shortWait, func() bool {
			for name, lock := range locks {
				t.checkStaysHeld(lock, 0)
				if time.Now().Add(lock.Valid()).Before(deadlines[name].Add(ttl / 10)) {
					return false
				}
			}
			return true
		})
	}
	scenario.disturb(link)
	t.forEach(names, len(names), func(name string) error {
		lock, notified := locks[name], make(chan time.Time, 1)
		go func() {
			<-lock.Lost()
			notified <- time.Now()
		}()
		next, err := acquireAndCheck(other, name)
		if err != nil {
			return err
		}
		acquired := time.Now()
		if valid := lock.Valid(); valid > 0 && scenario.detection == 0 {
			return fmt.Errorf("two holders: somebody else got the lock on %q, but the first lock is valid for another %v", name, valid)
		}
		select {
		case at := <-notified:
			if late := at.Sub(acquired) - t.stalls.between(acquired, at); late > tolerance {
				return fmt.Errorf("the holder of %q was notified of the loss %v after somebody else got the lock, want before", name, late)
			}
			if early := deadlines[name].Sub(at); scenario.detection == 0 && early > time.Millisecond {
				return fmt.Errorf("the lock on %q was reported as lost %v before its deadline: %w", name, early, lock.Err())
			}
		case <-time.After(shortWait):
			return fmt.Errorf("somebody else got the lock on %q, but its former holder was not notified of the loss within %v", name, shortWait)
		}
		if next.Token() <= lock.Token() {
			return fmt.Errorf("the next holder of %q got the token %d after %d, want a higher one", name, next.Token(), lock.Token())
		}
		return nil
	})
	for _, lock := range locks {
		_ = t.waitForLoss(lock, shortWait) // checks the error
	}
}

func lossReportedInTimeAfterFreeze(t *tester) { lossScenario{disturb: Link.Freeze}.check(t) }

func lossReportedInTimeAfterBlackHole(t *tester) {
	lossScenario{disturb: Link.BlackHole, afterRenewal: true}.check(t)
}

func lossReportedInTimeAfterDelay(t *tester) {
	lossScenario{disturb: func(link Link) { link.Delay(2 * t.backend.TTL) }}.check(t)
}

func lossReportedInTimeAfterCut(t *tester) {
	scenario := lossScenario{disturb: Link.Cut}
	if t.backend.Session { // the server may notice the end of the connection first
		scenario.detection = time.Second
	}
	scenario.check(t)
}

func lossReportedInTimeAfterSlowGrant(t *tester) {
	lossScenario{disturb: Link.BlackHole, slowReplies: true}.check(t)
}

func lossReportedInTimeAfterSlowQueuedGrant(t *tester) {
	lossScenario{disturb: Link.BlackHole, slowReplies: true, queued: true}.check(t)
}

func lossReportedInTimeAfterSlowRenewal(t *tester) {
	lossScenario{disturb: Link.BlackHole, slowReplies: true, afterRenewal: true}.check(t)
}

// If a renewal fails, the backend repeats it until the deadline. So a lock survives an
// outage that is shorter than its TTL.
func lockSurvivesShortOutage(t *tester) {
	var locks []fencelock.Lock
	outages := []func(Link){Link.Freeze, Link.Cut}
	if t.backend.Session {
		outages = outages[:1] // Cut ends the session, and the lock with it
	}
	for _, disturb := range outages {
		l, link := t.newLockerWithLink(t.ttl(2 * t.backend.TTL))
		lock := t.acquire(l, t.newName())
		locks = append(locks, lock)
		disturb(link)
		// The outage covers a renewal after a third of the time. It is measured by Valid, because a
		// backend may trust only half of the TTL, and the rest must outlast a stall of this process.
		time.AfterFunc(lock.Valid()*3/8, link.Heal)
	}
	t.checkStaysHeld(locks[0], t.backend.TTL*5/2)
	for _, lock := range locks {
		t.checkStaysHeld(lock, 0)
		t.releaseShortLock(lock)
	}
}

// If a lock was deleted on the server, a renewal must report the loss. It must not
// create the lock again, because somebody else may have had it in between
// (openbao#2097).
func renewalDoesNotRecreateLock(t *tester) {
	t.requireDelete()
	l, other, name := t.newLocker(t.shortTTL()), t.newLocker(), t.newName()
	lock := t.acquire(l, name)
	t.backend.Delete(t, name)
	if reason := t.waitForLoss(lock, t.backend.TTL+shortWait).Reason; reason == fencelock.Expired || reason == fencelock.Closed {
		t.repeatIfStalled()
		t.Errorf("the lock was deleted, but the reason of the loss is %q", reason)
	}
	next, err := other.TryAcquire(t.withTimeout(longWait), name)
	if err != nil {
		t.Fatalf("TryAcquire after the lock was deleted: %v", err)
	}
	if err := releaseAndWait(lock); !errors.Is(err, fencelock.ErrLost) {
		t.Errorf("Release of a lost lock: %v, want ErrLost", err)
	}
	t.checkStaysHeld(next, t.backend.TTL)
	if next.Token() <= lock.Token() {
		t.Errorf("the next holder got the token %d after %d, want a higher one", next.Token(), lock.Token())
	}
	t.release(next)
}

// A process that has lost its lock renews and releases it as usual until it notices
// the loss. None of this may affect the next holder (ShedLock#1986).
func formerHolderCannotDisturbNextHolder(t *tester) {
	t.requireDelete()
	l, other, third := t.newLocker(t.shortTTL()), t.newLocker(), t.newLocker()
	var nextLocks []fencelock.Lock
	for _, noticesLoss := range []bool{false, true} {
		name := t.newName()
		lock := t.acquire(l, name)
		t.backend.Delete(t, name)
		nextLocks = append(nextLocks, t.acquire(other, name))
		if noticesLoss {
			t.waitForLoss(lock, t.backend.TTL+shortWait)
		}
		t.checkReleaseReportsLoss("Release of a lost lock", lock)
	}
	t.checkStaysHeld(nextLocks[0], 2*t.backend.TTL)
	for _, next := range nextLocks {
		t.checkStaysHeld(next, 0)
		t.checkHeld(third, next.Name())
		t.release(next)
	}
}

// After a loss, the same Locker can acquire the lock again and renews it as before
// (redisson#3194).
func reacquiredLockIsRenewed(t *tester) {
	t.requireDelete()
	l, name := t.newLocker(t.shortTTL()), t.newName()
	first := t.acquire(l, name)
	t.backend.Delete(t, name)
	t.waitForLoss(first, t.backend.TTL+shortWait)
	second := t.acquire(l, name)
	if second.Token() <= first.Token() {
		t.Errorf("after a loss, the same Locker got the token %d after %d, want a higher one", second.Token(), first.Token())
	}
	t.checkStaysHeld(second, t.backend.TTL*3/2)
	t.checkHeldAndRelease(t.newLocker(), second)
}

func losingOneLockKeepsOthers(t *tester) {
	t.requireDelete()
	l, names := t.newLocker(t.shortTTL()), t.newNamesUpTo(20)
	var locks []fencelock.Lock
	for _, name := range names {
		locks = append(locks, t.acquire(l, name))
	}
	lost := len(locks) / 2
	t.backend.Delete(t, names[lost])
	t.waitForLoss(locks[lost], t.backend.TTL+shortWait)
	t.checkStaysHeld(locks[0], 2*t.backend.TTL)
	other := t.newLocker()
	for i, lock := range locks {
		if i != lost {
			t.checkHeldAndRelease(other, lock)
		}
	}
}

// A backend that renews its locks in batches leaves none out. There are so many locks that three
// renewals of a hundred each cannot cover them within a TTL.
func manyLocksAreRenewed(t *tester) {
	ttl := min(4*t.backend.TTL, longTTL) // a batch takes longer than one request
	l, other, names := t.newLocker(t.ttl(ttl)), t.newLocker(), t.newNames(320)
	locks := t.acquireAll(l, names)
	t.checkStaysHeld(locks[names[0]], ttl*5/4)
	for _, lock := range locks {
		t.checkHeldAndRelease(other, lock)
	}
}

// If the server does not answer the renewal of one lock, the others are still renewed
// (redisson#5697).
func stuckRenewalDoesNotDelayOthers(t *tester) {
	l, stuckName, name := t.newLocker(t.shortTTL()), t.newName(), t.newName()
	stuck, lock := t.acquire(l, stuckName), t.acquire(l, name)
	t.Cleanup(t.backend.Stick(t, stuckName))
	t.waitForLoss(stuck, 2*t.backend.TTL+shortWait)
	t.checkStaysHeld(lock, 2*t.backend.TTL)
	t.releaseShortLock(lock)
}

// The context of Acquire limits the wait. The lock is held, and renewed, after that
// context has ended (pglock#5).
func lockOutlivesAcquireContext(t *tester) {
	l, name := t.newLocker(t.shortTTL()), t.newName()
	ctx, cancel := context.WithCancel(context.Background())
	lock, err := l.Acquire(ctx, name)
	cancel()
	if err != nil {
		t.Fatal(err)
	}
	t.checkStaysHeld(lock, t.backend.TTL*3/2)
	t.checkHeldAndRelease(t.newLocker(), lock)
}

func (t *tester) requireDelete() {
	t.Helper()
	if t.backend.Delete == nil {
		t.Skip("NOT TESTED: set Backend.Delete to run this case")
	}
}
