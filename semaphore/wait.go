package semaphore

import (
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/backoff"
	"github.com/fencelock/fencelock/internal/option"
)

// How a process waits. If it queued for all slots, 50 processes that wait for 20 slots would make
// 1,000 queue entries. Instead, waiters queue for one lock, the search lock. Of those who wait, only
// its holder searches for a free slot: it checks all of them once, then waits in the queue of one slot,
// and now and then checks a few others. So each waiting process has one or two queue entries, and
// only one process polls.
//
// Each new caller first tries random slots: one, and more if there are many, because the search lock
// serves only one caller in a few round trips. If a slot is free, the caller overtakes those who
// wait. In return, it needs only one request as long as there are enough slots.
//
// The search lock only saves requests. If its holder loses it, another process searches as
// well, which does no harm. If its holder dies or is stopped, it expires soon. Where all locks have
// the TTL of a session, it cannot. There, one waiter of each process checks a few slots now and then.
const (
	searchTTL   = 3 * time.Second // how long the others wait if the holder of the search lock dies
	minPause    = time.Millisecond
	maxPause    = 100 * time.Millisecond
	patrolPause = time.Second // of a waiter that does not rely on the holder of the search lock
	checks      = 3           // how many attempts poll may make after each pause, at least
	maxChecks   = 34          // and at most, which is enough for 500 slots
	maxRounds   = 15          // within these limits, poll checks all slots in so many pauses

	slotsPerExtraTry = 10 // a new caller tries one more slot for so many
	maxExtraTries    = 16
)

// wait returns a slot that is held. ctx ends when the time set by Wait is over.
func (w *waiter) wait(ctx context.Context) (fencelock.Lock, error) {
	extra := min(w.n/slotsPerExtraTry, maxExtraTries)
	if lock, err := w.try(ctx, w.order.span(1, 1+extra)); !errors.Is(err, fencelock.ErrHeld) {
		return lock, err
	}
	pauses := backoff.Backoff{Min: minPause, Max: maxPause}
	for {
		lock, err := w.queueAndSearch(ctx)
		// A slot can be lost while we wait for the end of our other calls.
		if err != nil || !errors.Is(lock.Err(), fencelock.ErrLost) {
			return lock, err
		}
		releaseUnused(ctx, lock)
		if pauses.Sleep(ctx) != nil {
			return nil, ctx.Err()
		}
	}
}

// queueAndSearch waits for the search lock and then for a slot.
func (w *waiter) queueAndSearch(ctx context.Context) (fencelock.Lock, error) {
	var search, lock fencelock.Lock
	var err error
	if w.fixedTTL {
		search, lock, err = race(ctx, w.acquireSearchLock, w.patrol)
	} else {
		search, err = w.acquireSearchLock(ctx)
	}
	if search != nil {
		w.answered = true
		defer releaseAtEnd(ctx, search)()
	}
	if lock != nil || err != nil {
		return lock, err
	}
	if lock, err = w.try(ctx, w.order.span(0, w.n)); !errors.Is(err, fencelock.ErrHeld) {
		return lock, err
	}
	queued, lock, err := race(ctx, func(ctx context.Context) (fencelock.Lock, error) {
		return w.locker.Acquire(ctx, slot(w.name, w.order.at(0)), w.opts...)
	}, w.poll)
	if lock == nil {
		return queued, err
	}
	if queued != nil {
		releaseUnused(ctx, queued)
	}
	return lock, nil
}

func (w *waiter) acquireSearchLock(ctx context.Context) (fencelock.Lock, error) {
	// The caller's options are not for the search lock. With MinHold, for example, it would hardly
	// ever be free.
	return w.locker.Acquire(ctx, w.name+searchSuffix, func(o *option.Set) {
		if !o.Fixed(option.TTL) { // otherwise the lock belongs to a session, whose TTL applies
			o.TTL = min(o.TTL, searchTTL)
			o.Give(option.TTL)
		}
		// ctx limits the wait. A Wait that was given to New could be shorter than that of the caller.
		o.Wait = math.MaxInt64
		o.Give(option.Wait)
	})
}

// poll checks the slots for which w does not queue, some after each pause, until it gets one. It
// looks at many slots at once, but makes only a few attempts, even if the looks rule nothing out.
func (w *waiter) poll(ctx context.Context) (fencelock.Lock, error) {
	share := (w.n-1)/maxRounds + 1
	attempts := min(max(checks, share), maxChecks)
	window := min(max(share, option.MaxLook), w.n-1) // a larger one would shift each cycle
	pauses := backoff.Backoff{Min: minPause, Max: maxPause}
	var due []string // the slots that wait for their attempt
	for seen := 0; pauses.Sleep(ctx) == nil; {
		if len(due) < attempts {
			for names := range slices.Chunk(w.names(w.order.batch(1, window, seen)), option.MaxLook) {
				due = append(due, w.candidates(ctx, names)...)
			}
			seen += window
		}
		n := min(attempts, len(due))
		if lock, err := w.attemptEach(ctx, due[:n]); !errors.Is(err, fencelock.ErrHeld) {
			return lock, err
		}
		due = due[n:]
	}
	return nil, ctx.Err()
}

// patrol is a slow poll, in case the holder of the search lock has stopped. Only one waiter for each
// name does it at a time. Errors are left to the call that waits for the search lock.
func (w *waiter) patrol(ctx context.Context) (fencelock.Lock, error) {
	defer w.patrols.CompareAndDelete(w.name, w)
	pauses := backoff.Backoff{Min: patrolPause, Max: patrolPause, Jitter: backoff.Half}
	for round := 0; pauses.Sleep(ctx) == nil; round++ {
		if patrol, _ := w.patrols.LoadOrStore(w.name, w); patrol != w {
			continue
		}
		if lock, err := w.try(ctx, w.order.batch(0, checks, round*checks)); err == nil {
			return lock, nil
		}
	}
	return nil, ctx.Err()
}

// race calls queue and poll at the same time. The first one to return cancels the other, but both may
// get a lock. If neither does, the error is that of the first.
func race(ctx context.Context, queue, poll func(context.Context) (fencelock.Lock, error)) (queued, polled fencelock.Lock, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	queueErr := make(chan error, 1)
	go func() {
		defer cancel()
		lock, failure := queue(ctx)
		if failure == nil {
			queued = lock
		}
		queueErr <- failure
	}()
	lock, pollErr := poll(ctx)
	pollWasFirst := ctx.Err() == nil
	cancel()
	switch err = <-queueErr; {
	case pollErr == nil:
		return queued, lock, nil
	case err != nil && pollWasFirst:
		err = pollErr
	}
	return queued, nil, err
}

// releaseUnused gives up a lock under which no work has run, without waiting for the server. If this
// fails, the lock expires.
func releaseUnused(ctx context.Context, lock fencelock.Lock) {
	go lock.Release(option.CancelMinHold(context.WithoutCancel(ctx))) //nolint:errcheck // see above
}

// releaseAtEnd gives up a lock when ctx ends or end is called. If ctx has ended, the process may
// exit next. So end then waits for Release, which returns within 100 ms of that moment.
func releaseAtEnd(ctx context.Context, lock fencelock.Lock) (end func()) {
	released := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		defer close(released)
		_ = lock.Release(option.CancelMinHold(ctx)) // if this fails, the lock expires
	})
	return func() {
		if stop() {
			releaseUnused(ctx, lock)
		} else {
			<-released
		}
	}
}
