package lease

import (
	"context"
	"time"
)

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
		result := l.attempt(ctx, e, w, l.queuer != nil && !w.try)
		if result == granted {
			return
		}
		wasRefused = result == refused
	}
}
