package clientgolock

import (
	"cmp"
	"context"
	"time"

	"github.com/fencelock/fencelock"
)

// term is the time from an election until its lock is released. Lock.mu guards the fields.
//
//	Create ──▶ leading ──clean release─────────────────────▶ over
//	            │   ▲                                         ▲
//	     giveUp ▼   │ Update succeeds                         │
//	           overdue ──StopTime─────────────────────────────┘
//
// resourcelock.Interface has no call for "the elector has stopped", so a term ends when its renewals
// do. Only Create acquires a lock, and Get hides a free lock during a term. So an elector cannot
// slip from one token to the next without stopping its work in between.
type term struct {
	lock    fencelock.Lock
	giveUp  time.Time     // when the elector has stopped, unless an Update succeeds
	timer   *time.Timer   // for the next step towards the release; nil once that has begun
	renewed bool          // an Update has succeeded
	failing bool          // the last Update has failed
	misfit  error         // the elector has shown that Config is untrue, so every Update fails
	ended   bool          // the next elector has come, or the release has begun
	over    chan struct{} // closed after the release
}

func (t *term) leading() bool { return !t.ended && time.Now().Before(t.giveUp) }

// renewLocked returns nil if the elector may lead until its next renewal has failed.
func (l *Lock) renewLocked(ctx context.Context, t *term) error {
	if t.ended {
		return l.errorf("%w", ErrNotLeader)
	}
	patience := l.config.RenewDeadline // for how long the elector goes on if this renewal fails
	deadline, limited := ctx.Deadline()
	switch left := time.Until(deadline); {
	case limited && left <= patience:
	case limited && !t.renewed:
		t.misfit = l.errorf("the elector's RenewDeadline is at least %v, but Config.RenewDeadline is %v",
			left.Round(time.Millisecond), patience)
		patience = left
	default: // RenewDeadline does not limit this call, so the next elector is trying to get elected
		t.ended = true
		return l.errorf("the last term of this process is not over")
	}
	err := cmp.Or(t.misfit, l.confirm(t.lock))
	switch {
	case err == nil:
		t.renewed = true
		l.expectRenewalLocked(t, l.config.RetryPeriod+patience)
	case !t.failing: // the elector counts from the first failure, however late it is
		l.expectRenewalLocked(t, max(patience, time.Until(t.giveUp)))
	}
	t.failing = err != nil
	return err
}

// confirm returns nil if lock outlasts the margin.
func (l *Lock) confirm(lock fencelock.Lock) error {
	if err := lock.Err(); err != nil {
		return err
	}
	if valid := lock.Valid(); valid < l.config.margin() {
		return l.errorf("the server has not confirmed a renewal, so the lock may expire in %v, and %s",
			valid.Round(time.Millisecond), l.config.explainMargin())
	}
	return nil
}

// expectRenewalLocked releases the lock StopTime after the time within, unless it is called again.
// It takes two timers: after a pause of the process, a single one could fire before the elector has
// had its turn.
func (l *Lock) expectRenewalLocked(t *term, within time.Duration) {
	t.giveUp = time.Now().Add(within)
	l.setTimerLocked(t, within, func() {
		l.setTimerLocked(t, l.config.StopTime, func() {
			t.end()
			go func() {
				ctx, cancel := context.WithTimeout(context.Background(), l.config.RetryPeriod)
				defer cancel()
				_ = l.release(ctx, t) // the Locker keeps trying, and reports a failure to its observer
			}()
		})
	})
}

// setTimerLocked replaces the timer of t with one that calls f with l.mu held.
func (l *Lock) setTimerLocked(t *term, d time.Duration, f func()) {
	if t.timer != nil {
		t.timer.Stop()
	}
	var timer *time.Timer
	timer = time.AfterFunc(d, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		if t.timer == timer {
			f()
		}
	})
	t.timer = timer
}

func (l *Lock) stepDown(ctx context.Context) error {
	l.mu.Lock()
	t := l.term
	// A pause can use up RenewDeadline without any call of Update.
	clean := t != nil && t.leading() && !t.failing
	if clean {
		t.end()
	}
	l.mu.Unlock()
	switch {
	case t == nil:
		return l.errorf("%w", ErrNotLeader)
	case !clean:
		return l.errorf("the last renewal has not succeeded, so the lock stays taken until the leader's work has stopped")
	}
	return l.release(ctx, t)
}

// end is called once for each term. Its caller must call Lock.release.
func (t *term) end() {
	t.timer.Stop()
	t.timer, t.ended = nil, true
}

func (l *Lock) release(ctx context.Context, t *term) error {
	err := t.lock.Release(ctx)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.term = nil
	close(t.over)
	return err
}
