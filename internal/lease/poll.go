package lease

import (
	"context"
	"math/rand/v2"
	"time"
)

// poller makes the pauses between the attempts for one entry. While the server refuses the lock, the pauses double, with
// random lengths so that processes do not ask all at once. If the driver can wake waiters, a wake-up ends the pause.
type poller struct {
	l       *Locker
	e       *entry
	longest time.Duration // the upper limit of the next pause
	wake    <-chan struct{}
	cancel  context.CancelFunc // ends the subscription to wake-ups
}

// pause waits until it is time for the next attempt, or until ctx ends.
func (p *poller) pause(ctx context.Context, refused bool) {
	p.l.mu.Lock()
	w, yieldFor, heldFor := p.e.firstLocked(), p.e.yieldFor, p.e.heldForLocked(time.Now())
	p.e.yieldFor = 0
	p.l.mu.Unlock()
	if w == nil {
		return
	}
	if yieldFor > 0 {
		sleep(ctx, yieldFor, nil)
	}
	if !refused {
		return
	}
	if p.l.waker != nil && p.wake == nil && p.subscribe(ctx) {
		// Try again at once, because the lock may have been released just before we subscribed. From now on, polls are
		// only needed in case a wake-up gets lost.
		p.longest = w.settings.BackoffMax
		return
	}
	if p.longest == 0 {
		p.longest = w.settings.BackoffMin
	}
	d := rand.N(p.longest) + 1
	p.longest = min(2*p.longest, w.settings.BackoffMax)
	if heldFor > 0 {
		d = min(d, heldFor+time.Millisecond) // then the lock expires unless its holder renews it
	}
	switch woken, closed := sleep(ctx, d, p.wake); {
	case closed:
		p.unsubscribe()
	case woken:
		p.longest = w.settings.BackoffMin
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

// sleep waits for d, or until ctx ends, or until wake receives something or is closed.
func sleep(ctx context.Context, d time.Duration, wake <-chan struct{}) (woken, closed bool) {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
	case <-ctx.Done():
	case _, ok := <-wake:
		return ok, !ok
	}
	return false, false
}
