package lease

import (
	"context"
	"sync"
	"time"
)

// maxExtraNames limits the names that the calls of WithLocks on one Locker are trying or releasing,
// beyond one for each call. With a limit for each call instead, a burst would queue so much work
// that the renewals of unrelated locks came too late.
const maxExtraNames = 256

// A batch is admitted whole while fewer extra names than these are under way. The limit of the
// releases is higher, so that tries alone can never keep a release out.
const (
	batchTryLimit     = maxExtraNames
	batchReleaseLimit = 2 * maxExtraNames
)

// batchStuckAfter is how long a batch keeps its room at most. Otherwise one dead connection or one
// locked row could stop all batches of the Locker.
const batchStuckAfter = 250 * time.Millisecond

// room counts the extra names that are under way. A reservation ends when its done is called.
type room struct {
	turn  chan struct{} // full while a batch is the first to wait; the others queue on it
	freed chan struct{} // wakes that batch

	mu         sync.Mutex
	extraNames int
}

func newRoom() *room {
	return &room{turn: make(chan struct{}, 1), freed: make(chan struct{}, 1)}
}

// forSideBySide reserves as many of the wanted names as fit, but at least one. It need not wait,
// because each name costs one request in any case.
func (r *room) forSideBySide(wanted int) (n int, done func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	extra := max(0, min(wanted-1, maxExtraNames-r.extraNames))
	r.extraNames += extra
	return 1 + extra, func() { r.free(extra) }
}

// forBatchRelease reserves a whole batch, or else one name. It must not wait, because a lock that
// expired meanwhile would count as lost.
func (r *room) forBatchRelease(wanted int) (n int, done func()) {
	extra := min(wanted-1, maxExtraNames)
	if done = r.admit(extra, batchReleaseLimit); done == nil {
		return 1, func() {}
	}
	return 1 + extra, done
}

// forBatchTry reserves a batch of n names, or returns nil if there is no room.
func (r *room) forBatchTry(n int) (done func()) { return r.admit(n-1, batchTryLimit) }

// awaitBatchTry is forBatchTry, but waits for room until ctx ends. Names that went in turn instead
// would multiply the requests, so an overload would outlast its cause.
func (r *room) awaitBatchTry(ctx context.Context, n int) (done func()) {
	select {
	case r.turn <- struct{}{}:
		defer func() { <-r.turn }()
	case <-ctx.Done():
		return nil
	}
	for {
		if done = r.forBatchTry(n); done != nil {
			return done
		}
		select {
		case <-r.freed:
		case <-ctx.Done():
			return nil
		}
	}
}

// admit reserves the extra names of a batch for up to batchStuckAfter, or returns nil.
func (r *room) admit(extra, limit int) (done func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.extraNames >= limit {
		return nil
	}
	r.extraNames += extra
	stuck := time.AfterFunc(batchStuckAfter, func() { r.free(extra) })
	return func() {
		if stuck.Stop() {
			r.free(extra)
		}
	}
}

func (r *room) free(extra int) {
	r.mu.Lock()
	r.extraNames -= extra
	r.mu.Unlock()
	select {
	case r.freed <- struct{}{}:
	default:
	}
}
