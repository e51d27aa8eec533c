package lease

import (
	"context"
	"time"

	"github.com/fencelock/fencelock/internal/backoff"
)

// poller makes the pauses between the attempts for one entry. While the server refuses the lock, the pauses double, with
// random lengths so that processes do not ask all at once. If the driver can wake waiters, a wake-up ends the pause.
type poller struct {
	l      *Locker
	e      *entry
	pauses backoff.Backoff
	rarely bool // make the longest pauses until the next wake-up
	wake   <-chan struct{}
	cancel context.CancelFunc // ends the subscription to wake-ups
}

// pause waits until it is time for the next attempt, or until ctx ends.
func (p *poller) pause(ctx context.Context, refused bool) {
	if !refused {
		return
	}
	p.l.mu.Lock()
	w, heldFor := p.e.firstLocked(), p.e.heldForLocked(time.Now())
	p.l.mu.Unlock()
	if w == nil {
		return
	}
	if p.l.waker != nil && p.wake == nil && p.subscribe(ctx) {
		// Try again at once, because the lock may have been released just before we subscribed. From now on, polls are
		// only needed in case a wake-up gets lost.
		p.rarely = true
		return
	}
	p.pauses.Min, p.pauses.Max, p.pauses.Jitter = w.settings.BackoffMin, w.settings.BackoffMax, backoff.Full
	if p.rarely {
		p.pauses.Min = p.pauses.Max
	}
	d := p.pauses.Next()
	if 0 < heldFor && heldFor < d {
		d = min(d-time.Millisecond, heldFor) + time.Millisecond // then the lock expires unless its holder renews it
	}
	switch woken, closed := backoff.SleepOrWake(ctx, d, p.wake); {
	case closed:
		p.unsubscribe()
	case woken:
		p.rarely = false
		p.pauses.Reset()
	}
}

// subscribe reports false if the driver cannot wake us now. Then we poll.
func (p *poller) subscribe(ctx context.Context) bool {
	ctx, p.cancel = context.WithCancel(ctx)
	wake, err := p.l.waker.Wake(ctx, p.e.key)
	if err != nil {
		p.unsubscribe()
		return false
	}
	p.wake = wake
	return true
}

func (p *poller) unsubscribe() {
	if p.cancel != nil {
		p.cancel()
	}
	p.wake, p.cancel = nil, nil
}
