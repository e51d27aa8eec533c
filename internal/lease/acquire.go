package lease

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"time"

	"github.com/fencelock/fencelock"
)

// outcome says how an attempt ended.
type outcome int

const (
	granted outcome = iota // the first waiter has the lock
	refused                // the server has another lease for the name, or the error is temporary
	failed                 // neither; some waiters may have got an error, and if others are left, try again at once
)

// maxExpiredGrants is how many grants may expire or be lost before they arrive, with no good one in between. Then the waiters
// get an error, except for those that ask for a longer TTL. Without this limit, Acquire would never return if the TTL is too
// short for the server.
const maxExpiredGrants = 5

var errGrantExpired = errors.New("the lock expired before the server's reply arrived; the TTL may be too short for this server")

// Delay is an error of Try that says why a server that answers has neither granted nor refused the
// lock. It may be marked by Temporary, or be returned when ctx ends. If a wait ends before the next
// answer, its error wraps Cause.
type Delay struct{ Cause error }

func (d Delay) Error() string { return d.Cause.Error() }
func (d Delay) Unwrap() error { return d.Cause }

// errorOfLostAttempt is what the caller gets if a grant had expired when it arrived (err is nil), or if the driver has returned
// ErrLost. It does not match ErrLost, because the caller never had the lock.
func errorOfLostAttempt(err error) error {
	var loss *fencelock.LostError
	if !errors.As(err, &loss) || loss.Reason == fencelock.Expired {
		return errGrantExpired
	}
	why := string(loss.Reason)
	if loss.Cause != nil {
		why += ": " + loss.Cause.Error()
	}
	return errors.New("the lock was lost before the call could return it: " + why)
}

// acquireInline makes the first attempt for an entry in the goroutine of its only waiter. Starting a goroutine for it
// would make an uncontended Acquire about 15 % slower.
//
// This attempt never waits in the server's queue. Its place there would be lost if the caller gave up. If the lock is
// taken, a goroutine makes the next attempts, and acquireInline returns false: w has to wait.
func (l *Locker) acquireInline(ctx context.Context, e *entry, w *waiter) (decided bool) {
	result := l.attempt(ctx, e, w, false)
	if result == granted {
		return true
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if w.listed && ctx.Err() != nil {
		e.finishLocked(w, nil, waitError(ctx, w, e.wasHeldLocked(w), e.heldErrorLocked(time.Now()), e.delay))
	}
	decided = !w.listed
	if !decided {
		w.done = make(chan struct{})
	}
	l.continueOrForgetLocked(e, result == refused && l.queuer == nil) // the server's queue needs no pause
	return decided
}

// acquireLoop makes attempts until one is granted, or until the last waiter leaves and so cancels ctx.
func (l *Locker) acquireLoop(ctx context.Context, e *entry, wasRefused bool) {
	p := poller{l: l, e: e}
	defer p.unsubscribe()
	p.stepBack(ctx)
	for {
		p.pause(ctx, wasRefused)
		l.mu.Lock()
		w := e.firstLocked()
		l.mu.Unlock()
		if w == nil {
			return
		}
		result := l.attempt(ctx, e, w, l.queuer != nil)
		if result == granted {
			return
		}
		wasRefused = result == refused
	}
}

// attempt asks the server for the lock once, with the settings of w, the first waiter. It gives the lock to the waiter
// that is first when the answer arrives, or an error to those whom the error concerns. With queue, the attempt waits in
// the server's queue.
func (l *Locker) attempt(ctx context.Context, e *entry, w *waiter, queue bool) outcome {
	began := time.Now()
	r := Request{
		Key:     e.key,
		Scope:   e.scope,
		Attempt: newAttemptID(),
		TTL:     w.settings.TTL,
		Min:     fencelock.Token(w.settings.MinToken),
		Tokens:  w.settings.Passes + 1,
		Shared:  w.settings.Shared,
		Holder:  w.settings.Holder,
	}
	if r.Shared {
		r.Tokens = 1 // it is never passed on
	}
	var g Grant
	var err error
	if queue {
		r.Refused = func(left time.Duration) {
			l.mu.Lock()
			e.refusedLocked(left)
			l.mu.Unlock()
		}
		r.HeldBy = func(holder string) {
			l.mu.Lock()
			e.heldBy = printable(holder)
			l.mu.Unlock()
		}
		g, err = l.queuer.Queue(ctx, r)
	} else {
		g, err = l.driver.Try(ctx, r)
	}
	gotGrant := err == nil
	if gotGrant && l.suspended(g, time.Now()) {
		gs, errs := []Grant{g}, make([]error, 1)
		l.driver.Renew(ctx, []Request{r}, gs, errs)
		g, err = gs[0], errs[0]
	}
	if err == nil && sessionEnded(g) {
		err = &fencelock.LostError{Reason: fencelock.SessionGone}
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	if gotGrant && !queue {
		l.latency = now.Sub(began)
	}
	if delay, ok := errors.AsType[Delay](err); ok || err == nil || ctx.Err() == nil {
		e.delay = delay.Cause
	}
	l.queueFirst = l.queuer != nil && (e.heldElsewhere || errors.Is(err, fencelock.ErrHeld))
	expired := err == nil && !deadline(g).After(now) || errors.Is(err, fencelock.ErrLost)
	if next := e.firstLocked(); err == nil && !expired && next != nil && next.accepts(r.TTL, g.First) {
		l.startLeaseLocked(e, r, g, now)
		if next.done == nil { // next is w, whose goroutine this is
			l.reportAcquireLocked(next)
		}
		return granted
	}
	// The attempt did not get the lock. If its context has ended, not even a definite error proves that it left nothing:
	// the driver may have sent the request before, and given up before it could send it again.
	if gotGrant || !IsDefinite(err) || ctx.Err() != nil {
		l.undoLocked(r)
	}
	result := failed
	var held *fencelock.HeldError
	if errors.Is(err, fencelock.ErrHeld) {
		if !errors.As(err, &held) {
			held = new(fencelock.HeldError)
		}
		e.refusedLocked(held.For)
		e.heldBy = printable(held.Holder)
	}
	switch {
	case ctx.Err() != nil: // cancelled: acquireInline answers its own caller, and others get a new attempt
	case expired:
		e.expiredGrants++
		err := wrap("acquire", e.name, errorOfLostAttempt(err))
		if e.expiredGrants == maxExpiredGrants {
			e.expiredGrants = 0
			e.failLocked(err, func(other *waiter) bool { return other.settings.TTL <= r.TTL })
		} else if w.try {
			e.finishLocked(w, nil, err)
		}
	case err == nil: // the grant was undone: its waiter has left, and its TTL or token does not suit the next one
	case held != nil:
		if w.try {
			e.finishLocked(w, nil, &fencelock.HeldError{Name: e.name, Holder: e.heldBy, For: held.For})
		}
		result = refused
	case hasMark(err, temporary) && !w.try:
		result = refused // nobody is known to have the lock, but the next attempt has to wait all the same
	default:
		e.heldElsewhere = false
		forCaller := wrap("acquire", e.name, unmark(err))
		if !concernsOneRequest(err) && !hasMark(err, temporary) {
			// The others would only wait for the same error, one time-out after the other.
			e.failLocked(forCaller, func(other *waiter) bool { return !other.start.After(began) })
		} else if w.listed {
			e.finishLocked(w, nil, forCaller)
		}
	}
	if e.firstLocked() == nil {
		l.forgetLocked(e)
	}
	return result
}

// accepts reports whether w can have a lock with this TTL and token.
func (w *waiter) accepts(ttl time.Duration, t fencelock.Token) bool {
	least := fencelock.Token(w.settings.MinToken)
	return w.settings.TTL == ttl && (t > least || t == least && w.settings.Shared)
}

// newAttemptID returns 128 random bits. They come from the kernel each time. Otherwise two copies of a virtual machine
// could use the same ids.
func newAttemptID() string {
	var b [16]byte
	rand.Read(b[:])
	return hex.EncodeToString(b[:])
}
