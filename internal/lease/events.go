package lease

import (
	"context"
	"fmt"
	"sync"

	"github.com/fencelock/fencelock"
)

// maxQueuedEvents is how many events may wait for an observer that is slower than they come.
const maxQueuedEvents = 1000

// eventQueue calls the observer in its own goroutine, one event at a time, so that a slow observer delays neither a lock
// nor a renewal. The goroutine ends when the queue is empty. A nil queue has no observer and ignores all events.
type eventQueue struct {
	observe func(context.Context, fencelock.Event)

	mu      sync.Mutex
	queue   []queuedEvent
	dropped int           // how many were dropped since the last event that was queued
	drained chan struct{} // closed when all events have been delivered; nil if there are none
}

type queuedEvent struct {
	ctx context.Context
	fencelock.Event
}

func (q *eventQueue) add(ctx context.Context, e fencelock.Event) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.queue) == maxQueuedEvents {
		q.dropped++
		return
	}
	e.Dropped, q.dropped = q.dropped, 0
	q.queue = append(q.queue, queuedEvent{ctx, e})
	if q.drained == nil {
		q.drained = make(chan struct{})
		go q.deliver()
	}
}

func (q *eventQueue) deliver() {
	for {
		q.mu.Lock()
		events := q.queue
		q.queue = nil
		if len(events) == 0 {
			close(q.drained)
			q.drained = nil
			q.mu.Unlock()
			return
		}
		q.mu.Unlock()
		for _, e := range events {
			q.observe(e.ctx, e.Event)
		}
	}
}

// wait returns when the observer has seen all events, or when ctx ends.
func (q *eventQueue) wait(ctx context.Context) error {
	if q == nil {
		return nil
	}
	q.mu.Lock()
	drained := q.drained
	q.mu.Unlock()
	if drained == nil {
		return nil
	}
	select {
	case <-drained:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("fencelock: close: the observer has not seen all events yet: %w", ctx.Err())
	}
}

// reportAcquireLocked is the last step of a successful Acquire. The observer hears nothing of a lock before that, because a
// lock that is lost earlier never reaches the caller.
func (l *Locker) reportAcquireLocked(w *waiter) {
	if l.events != nil {
		k := w.lock
		k.eventCtx = context.WithoutCancel(w.ctx)
		l.reportLocked(k, fencelock.Event{Kind: fencelock.EventAcquire, Start: w.start, Passed: k.lease.passes > 0})
	}
}

// reportLocked reports something that happened to k. The mutex is locked, so that events are queued in the order in which
// things happened.
func (l *Locker) reportLocked(k *lock, e fencelock.Event) {
	if k.eventCtx != nil {
		e.Name, e.Token = k.name, k.token
		l.events.add(k.eventCtx, e)
	}
}

// report reports something that belongs to no lock.
func (l *Locker) report(ctx context.Context, e fencelock.Event) {
	if l.events != nil {
		l.events.add(context.WithoutCancel(ctx), e)
	}
}

// Warn reports something that endangers the promises of the Locker.
func (l *Locker) Warn(ctx context.Context, name string, err error) {
	l.report(ctx, fencelock.Event{Kind: fencelock.EventWarn, Name: name, Err: err})
}
