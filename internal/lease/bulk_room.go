package lease

import (
	"context"
	"slices"
	"sort"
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
//
// Batches wait for room in a fair queue: they get it in the order in which they would finish if all
// of them sent one name in each round. So a small batch overtakes large ones, and none starves.
type room struct {
	mu         sync.Mutex
	extraNames int
	waiting    []*waitingBatch // sorted by lastRound; empty while there is room
	round      float64         // the virtual time of the fair queue
}

type waitingBatch struct {
	extra     int
	lastRound float64
	admitted  chan func() // receives its done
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
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.extraNames >= batchReleaseLimit {
		return 1, func() {}
	}
	extra := min(wanted-1, maxExtraNames)
	return 1 + extra, r.admitLocked(extra)
}

// forBatchTry reserves a batch of n names, or returns nil if there is no room.
func (r *room) forBatchTry(n int) (done func()) {
	return r.leave(r.enqueue(n - 1))
}

// awaitBatchTry is forBatchTry, but waits for room until ctx ends. Names that went in turn instead
// would multiply the requests, so an overload would outlast its cause.
func (r *room) awaitBatchTry(ctx context.Context, n int) (done func()) {
	b := r.enqueue(n - 1)
	select {
	case done = <-b.admitted:
		return done
	case <-ctx.Done():
		return r.leave(b)
	}
}

func (r *room) enqueue(extra int) *waitingBatch {
	r.mu.Lock()
	defer r.mu.Unlock()
	b := &waitingBatch{extra, r.round + float64(extra), make(chan func(), 1)}
	place := sort.Search(len(r.waiting), func(i int) bool { return r.waiting[i].lastRound > b.lastRound })
	r.waiting = slices.Insert(r.waiting, place, b)
	r.admitWaitingLocked()
	return b
}

// leave takes b out of the queue. If b has already been admitted, it returns its done.
func (r *room) leave(b *waitingBatch) (done func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	i := slices.Index(r.waiting, b)
	if i < 0 {
		return <-b.admitted
	}
	r.waiting = slices.Delete(r.waiting, i, i+1)
	return nil
}

func (r *room) admitWaitingLocked() {
	for len(r.waiting) > 0 && r.extraNames < batchTryLimit {
		b := r.waiting[0]
		r.round += float64(b.extra) / float64(len(r.waiting))
		r.waiting = r.waiting[1:]
		b.admitted <- r.admitLocked(b.extra)
	}
}

// admitLocked reserves the extra names of a batch for up to batchStuckAfter.
func (r *room) admitLocked(extra int) (done func()) {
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
	defer r.mu.Unlock()
	r.extraNames -= extra
	r.admitWaitingLocked()
}
