package lease

import (
	"context"
	"time"

	"github.com/fencelock/fencelock/internal/backoff"
)

// Without a queue on the server, a process whose goroutines always want a lock would get it back at
// once after each release, and nothing tells it that others are waiting. So it steps back: after
// each turn for as long as a hand-over takes, and now and then for long enough that every waiting
// process makes an attempt. Safety never depends on this.

const (
	// streakPolls is for how many of the longest polling pauses a process may keep a lock before it
	// steps back for one. So a lock that only one process wants is unused a third of the time at most.
	streakPolls = 2

	// wakeUpsPerPoll says how much sooner than a polling process we expect a woken one to ask.
	wakeUpsPerPoll = 5
)

// stepBack leaves the lock to other processes for a while, if this one has just released it.
func (p *poller) stepBack(ctx context.Context) {
	l, e := p.l, p.e
	l.mu.Lock()
	w, released, handover := e.firstLocked(), e.justReleased, l.handover.value
	e.justReleased = false
	if w == nil || !released {
		l.mu.Unlock()
		return
	}
	// We take it that the others have our options. They never pause for longer than the TTL.
	poll := min(w.settings.BackoffMax, w.settings.TTL)
	due := time.Since(e.streakStart)/streakPolls-2*handover >= poll
	if due {
		e.streakStart = time.Time{}
	}
	l.mu.Unlock()

	var pause time.Duration
	switch {
	case l.queuer != nil && (!due || l.canQueue(ctx)):
		return
	case !due:
		pause = handover
	case l.waker != nil && p.subscribe(ctx):
		p.unsubscribe() // we only wanted to know whether waiters can be woken
		pause = poll/wakeUpsPerPoll + 2*handover
	default:
		pause = poll + 2*handover
	}
	if !w.deadline.IsZero() { // perhaps nobody else wants the lock, and then w must get it
		pause = min(pause, time.Until(w.deadline)/2)
	}
	if pause > 0 {
		_ = backoff.Sleep(ctx, pause) // the attempt that follows notices the end of ctx
	}
}

func (l *Locker) canQueue(ctx context.Context) bool {
	d, ok := l.queuer.(QueueChecker)
	return !ok || d.CanQueue(ctx)
}
