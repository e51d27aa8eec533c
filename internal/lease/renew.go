package lease

import (
	"container/heap"
	"context"
	"errors"
	"time"

	"github.com/fencelock/fencelock"
)

// renewals are the leases of a Locker in the order in which they have to be looked at. They share one timer, which
// renews all that are due soon in one batch. With a timer for each lease, each would be renewed by its own
// goroutine, which takes twice the CPU time. Locker.mu protects them.
type renewals struct {
	heap  []*lease
	timer *time.Timer
	next  time.Time // when the timer fires, zero if it is not set
}

// The methods of heap.Interface.

func (r *renewals) Len() int           { return len(r.heap) }
func (r *renewals) Less(i, j int) bool { return r.heap[i].checkAt.Before(r.heap[j].checkAt) }

func (r *renewals) Swap(i, j int) {
	r.heap[i], r.heap[j] = r.heap[j], r.heap[i]
	r.heap[i].index, r.heap[j].index = i, j
}

func (r *renewals) Push(x any) {
	s := x.(*lease)
	s.index = len(r.heap)
	r.heap = append(r.heap, s)
}

func (r *renewals) Pop() any {
	last := len(r.heap) - 1
	s := r.heap[last]
	r.heap[last] = nil
	r.heap = r.heap[:last]
	s.index = -1
	return s
}

// renewAfterLocked returns when a lease is renewed: a third of the TTL after the last confirmed
// request, or sooner if the client would have closed its idle connection by then. Otherwise each
// renewal in a quiet process would need a login, which fails after a change of the password.
func (l *Locker) renewAfterLocked(ttl time.Duration) time.Duration {
	if l.IdleLimit <= 0 {
		return ttl / 3
	}
	// Neither a tiny idle limit nor a great number of leases may flood the server.
	shortest := max(defaultTTL/3, time.Duration(l.renewals.Len())*time.Millisecond)
	return min(ttl/3, max(l.IdleLimit/6*5, shortest))
}

// firstRenewalAfterLocked returns when a new lease is renewed for the first time. That is sooner if
// the renewal has to tell the server who holds the lock, but not so soon that short locks would
// need another request.
func (l *Locker) firstRenewalAfterLocked(g Grant) time.Duration {
	if g.HolderMissing {
		return min(100*time.Millisecond, l.renewAfterLocked(g.TTL))
	}
	return l.renewAfterLocked(g.TTL)
}

// scheduleRenewalLocked begins to renew a new lease.
func (l *Locker) scheduleRenewalLocked(s *lease) {
	s.checkAt = earlier(s.grant.Since.Add(l.firstRenewalAfterLocked(s.grant)), s.deadline)
	heap.Push(&l.renewals, s)
	l.setRenewTimerLocked()
}

// moveRenewalLocked changes when a lease is looked at next. The deadline is never missed.
func (l *Locker) moveRenewalLocked(s *lease, at time.Time) {
	s.checkAt = earlier(at, s.deadline)
	heap.Fix(&l.renewals, s.index)
}

func (l *Locker) unscheduleRenewalLocked(s *lease) {
	if s.index >= 0 {
		heap.Remove(&l.renewals, s.index)
	}
}

// setRenewTimerLocked sets the timer for the lease that comes first. If a lease ends, the timer is left alone, because it
// does no harm when it fires too early, and setting it costs time.
func (l *Locker) setRenewTimerLocked() {
	r := &l.renewals
	if len(r.heap) == 0 {
		return
	}
	at := r.heap[0].checkAt
	if !r.next.IsZero() && !at.Before(r.next) {
		return
	}
	r.next = at
	wait := time.Until(at)
	if r.timer == nil {
		r.timer = time.AfterFunc(wait, l.renewDue)
	} else {
		r.timer.Reset(wait)
	}
}

// renewDue is called by the timer. It notifies the holders whose deadline has passed, and sends the renewals that are due
// now or within the next eighth of an interval, one batch for each TTL.
func (l *Locker) renewDue() {
	now := time.Now()
	batches := make(map[time.Duration][]*lease)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.renewals.next = time.Time{}
	for len(l.renewals.heap) > 0 {
		s := l.renewals.heap[0]
		if !s.deadline.After(now) {
			l.loseLocked(s, fencelock.LostError{Reason: fencelock.Expired})
			continue
		}
		// While a lease is being renewed, its checkAt is its deadline. If that comes first, all others are due later still.
		if s.renewing || s.checkAt.After(now.Add(l.firstRenewalAfterLocked(s.grant)/8)) {
			break
		}
		// From now on, the timer waits for the deadline. So a renewal that hangs cannot delay the notification.
		s.renewing = true
		l.moveRenewalLocked(s, s.deadline)
		batches[s.grant.TTL] = append(batches[s.grant.TTL], s)
	}
	for ttl, batch := range batches {
		l.tasks.Go(func() { l.renew(ttl, batch) })
	}
	l.setRenewTimerLocked()
}

// renewTimeoutLocked returns how long one batch of renewals may take. That is a quarter of the TTL, so
// that a lease gets three tries. A slow server gets longer, because a renewal may need several round
// trips. But two batches must fit into the TTL: what the server has confirmed only counts when the
// batch returns, and a lease that is stuck delays that until the timeout.
func (l *Locker) renewTimeoutLocked(ttl time.Duration) time.Duration {
	const roundTrips = 5
	return min(max(ttl/4, roundTrips*l.latency), ttl/20*9)
}

// renew sends one batch. Its time is limited, so that one renewal that hangs does not delay the
// others. What the server has confirmed by then counts, and the rest is tried again.
func (l *Locker) renew(ttl time.Duration, batch []*lease) {
	var live []*lease
	var rs []Request
	var gs []Grant
	l.mu.Lock()
	for _, s := range batch {
		if s.entry.lease == s { // not released since
			live, rs, gs = append(live, s), append(rs, s.request), append(gs, s.grant)
		}
	}
	timeout := l.renewTimeoutLocked(ttl)
	l.mu.Unlock()
	if len(live) == 0 {
		return
	}
	errs := make([]error, len(live))
	sent := time.Now()
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	l.driver.Renew(ctx, rs, gs, errs)
	cancel()

	l.mu.Lock()
	defer l.mu.Unlock()
	if errors.Join(errs...) == nil {
		l.latency = time.Since(sent)
	}
	for i, s := range live {
		if s.entry.lease == s {
			l.endRenewalLocked(s, gs[i], errs[i], sent)
		}
	}
	l.setRenewTimerLocked()
}

// endRenewalLocked takes in the answer to the renewal of one lease.
func (l *Locker) endRenewalLocked(s *lease, g Grant, err error, sent time.Time) {
	s.renewing = false
	err = s.lock.named(err)
	l.reportLocked(s.lock, fencelock.Event{Kind: fencelock.EventRenew, Start: sent, Err: err})
	var loss *fencelock.LostError
	switch {
	case err == nil:
		if d := deadline(g); d.After(s.deadline) { // an answer that comes late may be worth less than the one before
			s.grant.Since, s.grant.TTL, s.deadline = g.Since, g.TTL, d
		}
		s.grant.HolderMissing, s.renewErr = false, nil
		l.moveRenewalLocked(s, s.grant.Since.Add(l.renewAfterLocked(s.grant.TTL)))
	case errors.As(err, &loss):
		l.loseLocked(s, *loss)
	default:
		s.renewErr = err
		l.moveRenewalLocked(s, sent.Add(l.renewAfterLocked(s.grant.TTL)/4))
	}
}

// causeOfExpiry describes the failure of the last renewal, if there was one. It keeps only the text,
// because callers branch on errors.Is: a lost lock must not look like the end of their own ctx.
func causeOfExpiry(renewErr error) error {
	switch {
	case renewErr == nil:
		return nil
	case errors.Is(renewErr, context.DeadlineExceeded): // all that an exhausted pool reports
		return errors.New("the last renewal got no connection or no reply in time: " + renewErr.Error())
	}
	return errors.New("the last renewal failed: " + renewErr.Error())
}

// validLocked returns how long a lease is certainly still valid. If the machine may have been suspended, we subtract that
// time and ask the server at once.
func (l *Locker) validLocked(s *lease, now time.Time) time.Duration {
	left := s.deadline.Sub(now)
	if l.suspended(s.grant, now) {
		left -= l.clockJump(s.grant.Since, now)
		if !s.renewing {
			l.moveRenewalLocked(s, now)
			l.setRenewTimerLocked()
		}
	}
	return max(0, left)
}

func earlier(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}
