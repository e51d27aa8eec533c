package lease

import (
	"context"
	"time"

	"github.com/fencelock/fencelock"
)

// lease is what the server has granted: a name belongs to this process until the deadline. Locker.mu protects it.
type lease struct {
	entry    *entry
	request  Request
	grant    Grant
	start    time.Time
	deadline time.Time       // the holder is notified of the loss then, unless a renewal is confirmed before
	token    fencelock.Token // of the present holder
	lock     *lock           // of the present holder
	unwatch  func() bool     // stops waiting for the end of Grant.Life

	heldForWork bool // Close waits until the work under this lease has ended; see work.go

	// The turn of this process, see canPassLocked.
	passes          int       // how often the lease has been passed on
	endForNewcomers time.Time // for those who came after the lease began
	endForEarlier   time.Time // for those who were already waiting then

	// For renew.go.
	checkAt  time.Time // when the next renewal is due or, while one is under way, the deadline
	renewing bool
	renewErr error // of the last renewal that has ended
	index    int   // in renewals.heap, -1 if it is not there
}

// safetyMargin is how much earlier than the server we consider a lease expired. Clocks may run at slightly different
// rates, and it takes time to notify the holder.
func safetyMargin(ttl time.Duration) time.Duration { return ttl/100 + 2*time.Millisecond }

// deadline returns when a grant or a renewal expires.
func deadline(g Grant) time.Time { return g.Since.Add(g.TTL - safetyMargin(g.TTL)) }

// sessionEnded reports whether the driver has noticed that the session of a grant is over.
func sessionEnded(g Grant) bool { return g.Life != nil && g.Life.Err() != nil }

// startLeaseLocked gives the first waiter the lock that the server has granted.
func (l *Locker) startLeaseLocked(e *entry, r Request, g Grant, now time.Time) {
	g.HolderMissing = g.HolderMissing && r.Holder != ""
	s := &lease{entry: e, request: r, grant: g, start: now, deadline: deadline(g), token: g.First}
	s.endForNewcomers, s.endForEarlier = l.turnLocked(g.TTL, now)
	e.state, e.lease, e.cancelAttempt = leased, s, nil
	e.heldElsewhere, e.heldBy, e.expiredGrants = false, "", 0
	if e.streakStart.IsZero() {
		e.streakStart = now
	}
	l.scheduleRenewalLocked(s)
	if g.Life != nil {
		s.unwatch = context.AfterFunc(g.Life, func() {
			l.mu.Lock()
			defer l.mu.Unlock()
			l.loseLocked(s, fencelock.LostError{Reason: fencelock.SessionGone})
		})
	}
	l.newLockLocked(s, e.firstLocked())
}

// The goroutines of a process pass a lease on to each other without asking the server (Dice, Marathe, Shavit, "Lock
// Cohorting", PPoPP 2012). After a while, other processes get their turn.
const (
	shortTurn = 5 * time.Millisecond
	longTurn  = 25 * time.Millisecond
)

// turnLocked returns when the turn of this process ends: for goroutines that come during the turn, and for those that were
// waiting when it began. A turn is at least four times as long as it takes to hand the lock over to another process.
// Otherwise the lock would be unused for much of the time. Every process measures that for itself, so the length grows
// gradually: if it jumped from short to long, processes with nearly the same measurement would get very different turns.
func (l *Locker) turnLocked(ttl time.Duration, now time.Time) (endForNewcomers, endForEarlier time.Time) {
	long := min(longTurn, ttl/4)
	short := min(max(shortTurn, 4*l.handover.value), long)
	return now.Add(short), now.Add(long)
}

// canPassLocked reports whether the lease can be passed on to w, a waiter of this process. If not, it has to be
// released, so that other processes get their turn.
func (l *Locker) canPassLocked(s *lease, w *waiter, now time.Time) bool {
	end := s.endForNewcomers
	if w.start.Before(s.start) {
		end = s.endForEarlier
	}
	return now.Before(end) &&
		s.passes < w.settings.Passes && s.token < s.grant.Last &&
		w.accepts(s.request.TTL, s.token+1) &&
		s.deadline.Sub(now) >= s.grant.TTL/2 &&
		!l.suspended(s.grant, now)
}

// loseLocked ends a lease that was not released. It notifies the holder, removes what the server may still have, and starts
// a new attempt if others are waiting. It does nothing if the lease has ended already.
func (l *Locker) loseLocked(s *lease, why fencelock.LostError) {
	e := s.entry
	if e.lease != s {
		return
	}
	l.endLeaseLocked(s)
	if why.Reason == fencelock.Expired && why.Cause == nil {
		why.Cause = causeOfExpiry(s.renewErr)
	}
	s.lock.notifyLocked(why)
	switch why.Reason {
	case fencelock.Expired, fencelock.Closed, fencelock.SessionGone:
		l.undoLocked(s.entry, s.request) // the server may still have the lease
	}
	l.continueOrForgetLocked(e, false)
}

// notifyLocked tells the holder and the observer that k is lost.
func (k *lock) notifyLocked(why fencelock.LostError) {
	why.Name, why.Token = k.name, k.token
	k.state, k.err = lockLost, &why
	if k.cancelLost != nil {
		k.cancelLost()
	}
	k.locker.reportLocked(k, fencelock.Event{Kind: fencelock.EventLose, Start: k.lease.start, Err: k.err})
}

// endLeaseLocked stops everything that acts on a lease. Its remaining tokens are never used.
func (l *Locker) endLeaseLocked(s *lease) {
	s.entry.lease, s.entry.lastHeldHere = nil, time.Now()
	l.unscheduleRenewalLocked(s)
	l.endWorkLocked(s)
	if s.unwatch != nil {
		s.unwatch()
	}
}

// suspended reports whether the machine may have been suspended since the server last confirmed g. The monotonic clock
// stands still in the meantime, so a deadline that seems to be far away may have passed. We notice that because the wall
// clock has advanced further. Somebody may also just have set the wall clock. Therefore this is a reason to ask the
// server, but never a reason to report a loss.
func (l *Locker) suspended(g Grant, now time.Time) bool {
	return l.clockJump(g.Since, now) > safetyMargin(g.TTL)
}

// clockJump returns by how much the wall clock has advanced further than the monotonic clock.
func clockJump(since, now time.Time) time.Duration {
	wall, monotonic := time.Duration(now.UnixNano()-since.UnixNano()), now.Sub(since)
	return wall - monotonic
}
