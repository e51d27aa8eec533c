package lease

import (
	"context"
	"errors"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/option"
)

// entryState says what this process is doing about a name. The package comment has a diagram.
type entryState int

const (
	acquiring entryState = iota // an attempt is under way, or will be after a pause
	leased                      // a goroutine of this process has the lock
	releasing                   // the server has not answered the release yet
)

// entryID identifies an entry. All calls of this process for the exclusive lock on a name have the same entry, so that
// they can pass the lock on. Each call for a shared lock has its own, and so may a lock from a
// batch; see useGrants.
type entryID struct {
	name     string
	scope    string // see Scoper
	sharedID int    // 0 for the exclusive lock, otherwise a number that no other entry has
}

// entry tracks one name for exclusive locks, or one call for a shared lock. Locker.mu protects it.
type entry struct {
	entryID
	key           string // the name on the server
	state         entryState
	waiters       waitList
	cancelAttempt context.CancelFunc // while acquiring
	lease         *lease             // while leased

	heldElsewhere bool      // the server last refused us, perhaps because of our own old lease
	heldUntil     time.Time // when the lease that is in our way expires, unless it is renewed
	heldBy        string    // the option Holder of that lease, or "" if unknown
	lastHeldHere  time.Time // when this process last released or lost the lock
	expiredGrants int       // how many grants have expired or been lost before they arrived, since the last good one
	delay         error     // the Cause if the last answer was a Delay

	// For cleanup.go.
	tasks     int           // goroutines that make or undo attempts
	cleanedUp chan struct{} // closed when there are none; nil if nobody waits for that

	// For stepback.go.
	justReleased bool      // this process has released the lock, and has made no attempt since
	streakStart  time.Time // since when this process has had the lock without being refused or stepping back
}

// waiter is one call of Acquire or TryAcquire.
type waiter struct {
	ctx      context.Context // of the call, for its values
	scope    string          // see Scoper
	settings *option.Set     // never changed, because calls without options share it
	start    time.Time       // when the call began
	deadline time.Time       // when the wait ends, or zero if it has no limit
	try      bool            // the call does not wait for a lock that is taken
	oneShot  bool            // it also returns after an attempt that was neither granted nor refused
	ownLimit bool            // the engine has set its Wait, and not the user
	wasHeld  bool            // somebody is known to have had the lock, in an entry that may have been forgotten

	abandoned bool // the ctx of the call has ended the wait

	// The result. It is set when the engine takes the waiter out of entry.waiters.
	lock *lock
	err  error

	done chan struct{} // closed when there is a result; nil while the waiter makes the first attempt itself

	waitLinks
}

func (l *Locker) newEntryLocked(id entryID) *entry {
	e := &entry{entryID: id, key: l.Key(id.name), state: acquiring}
	l.entries[id] = e
	return e
}

// firstLocked returns the waiter that is served next, or nil.
func (e *entry) firstLocked() *waiter { return e.waiters.first }

// finishLocked gives w its result.
func (e *entry) finishLocked(w *waiter, k *lock, err error) {
	e.waiters.remove(w)
	w.lock, w.err = k, err
	if w.done != nil {
		close(w.done)
	}
}

// failLocked gives err to every waiter that it concerns.
func (e *entry) failLocked(err error, concerns func(*waiter) bool) {
	for w := e.firstLocked(); w != nil; {
		next := w.next // finishLocked clears it
		if concerns(w) {
			e.finishLocked(w, nil, err)
		}
		w = next
	}
}

// refusedLocked notes that the server has refused the lock because it has another lease for the name. That lease expires
// after the time left (0 if unknown), unless it is renewed.
func (e *entry) refusedLocked(left time.Duration) {
	e.heldElsewhere, e.heldUntil = true, time.Now().Add(left)
	e.streakStart = time.Time{}
}

// wasHeldLocked reports whether somebody, here or elsewhere, is known to have had the lock while w waited.
func (e *entry) wasHeldLocked(w *waiter) bool {
	return w.wasHeld || e.heldElsewhere || e.lease != nil || e.lastHeldHere.After(w.start)
}

// hasSuccessorLocked reports whether somebody is known to have taken over a lock that is lost.
func (l *Locker) hasSuccessorLocked(lost *lock) bool {
	if why, ok := errors.AsType[*fencelock.LostError](lost.err); ok && why.Reason == fencelock.Taken {
		return true
	}
	e := l.entries[lost.lease.entry.entryID]
	return e != nil && (e.state != acquiring || e.heldElsewhere)
}

// heldForLocked returns for how long the present holder, here or elsewhere, may keep the lock without renewing it.
func (e *entry) heldForLocked(now time.Time) time.Duration {
	switch {
	case e.lease != nil:
		return max(0, e.lease.deadline.Sub(now))
	case e.heldElsewhere:
		return max(0, e.heldUntil.Sub(now))
	}
	return 0
}

// heldErrorLocked describes the present holder, here or elsewhere.
func (e *entry) heldErrorLocked(now time.Time) *fencelock.HeldError {
	held := &fencelock.HeldError{Name: e.name, For: e.heldForLocked(now)}
	switch {
	case e.lease != nil:
		held.Holder = e.lease.request.Holder
	case e.heldElsewhere:
		held.Holder = e.heldBy
	}
	return held
}

// leaveLocked removes a waiter that has given up. If others are waiting, the attempt goes on for them, so the process
// keeps its place in the server's queue.
func (l *Locker) leaveLocked(e *entry, w *waiter) {
	e.waiters.remove(w)
	if e.state == acquiring && e.firstLocked() == nil {
		l.forgetLocked(e)
	}
}

// continueOrForgetLocked starts a goroutine that makes attempts if somebody is waiting, and otherwise forgets the entry.
// It is called when the first attempt, a lease or a release has ended. If the last attempt was refused, the next one
// begins with a pause.
func (l *Locker) continueOrForgetLocked(e *entry, refused bool) {
	w := e.firstLocked()
	if w == nil {
		l.forgetLocked(e)
		return
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(w.ctx))
	e.state, e.cancelAttempt = acquiring, cancel
	l.goForLocked(e, func() {
		defer cancel()
		l.acquireLoop(ctx, e, refused)
	})
}

// forgetLocked ends an entry that nobody uses any more, and its attempt if there is one. It may be called again.
func (l *Locker) forgetLocked(e *entry) {
	if l.entries[e.entryID] != e {
		return // there may be a new entry for the name
	}
	if e.cancelAttempt != nil {
		e.cancelAttempt()
		e.cancelAttempt = nil
	}
	delete(l.entries, e.entryID)
	l.startIdleTimerLocked()
}

// idleDriver stops what a driver keeps for holders and waiters when there have been none for a third of the TTL.
// Locker.mu protects it.
type idleDriver struct {
	driver  Idler     // nil if the driver keeps nothing
	since   time.Time // when the last entry was forgotten
	waiting bool      // a timer runs
}

// startIdleTimerLocked is called whenever an entry has been forgotten. The timer is not stopped when the Locker is used
// again, because that would cost more than letting it expire.
func (l *Locker) startIdleTimerLocked() {
	if l.idle.driver == nil || len(l.entries) > 0 || l.closed {
		return
	}
	l.idle.since = time.Now()
	if !l.idle.waiting {
		l.idle.waiting = true
		time.AfterFunc(l.defaults.TTL/3, l.stopIdleDriver)
	}
}

func (l *Locker) stopIdleDriver() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.idle.waiting = false
	if l.closed || len(l.entries) > 0 {
		return // the timer starts again when the last entry is forgotten
	}
	if left := l.defaults.TTL/3 - time.Since(l.idle.since); left > 0 {
		l.idle.waiting = true
		time.AfterFunc(left, l.stopIdleDriver)
		return
	}
	l.tasks.Go(func() {
		ctx, cancel := context.WithTimeout(context.Background(), CallTimeout(l.defaults.TTL))
		defer cancel()
		if l.idle.driver.Idle(ctx) != nil {
			l.mu.Lock()
			l.startIdleTimerLocked() // try again later
			l.mu.Unlock()
		}
	})
}
