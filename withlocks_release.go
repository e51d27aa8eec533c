package fencelock

import (
	"context"
	"errors"
	"time"
)

// releaser releases the locks of one WithLocks. It does so in turn, because thousands at once would
// take all connections of a SQL pool, and cost unrelated locks their renewals.
//
// Without MinHold, the releases that get no answer share one releaseTimeout. Once that is used up,
// the remaining ones run in the background, still in turn. Only the Locker's own repeats of a failed
// release overlap with the next one.
type releaser struct {
	minHold    bool // that option applies
	locks      []Lock
	heldAtEnd  []bool        // for each of locks, when the function returned; nil until then
	unanswered time.Duration // spent on releases that have failed
	remaining  []func()      // the releases for the background
}

// add notes a lock that has been acquired. The locks are released in the reverse order.
func (r *releaser) add(lock Lock) { r.locks = append(r.locks, lock) }

// release releases the lock with the given index, and returns what Lock.Release does. If it leaves
// that to the background, it returns the loss that is already known, if any.
func (r *releaser) release(ctx context.Context, index int) error {
	if r.heldAtEnd == nil {
		for _, lock := range r.locks {
			r.heldAtEnd = append(r.heldAtEnd, lock.Err() == nil)
		}
	}
	lock := r.locks[index]
	err := lock.Err()
	// A lock that has expired while we waited for the server was held throughout the function.
	lost := firstLoss(err)
	expiredSince := r.unanswered > 0 && r.heldAtEnd[index] && lost != nil && lost.Reason == Expired

	if limit := r.limit(); limit > 0 {
		err = r.releaseNow(ctx, lock, limit)
	} else {
		r.remaining = append(r.remaining, func() { _ = releaseOne(ctx, lock) })
	}
	if expiredSince {
		return nil
	}
	return err
}

// limit returns how long the next release may take. With MinHold, none is left to the background:
// the Locker's Close would free a lock whose release has not begun, and the job could run twice.
func (r *releaser) limit() time.Duration {
	if r.minHold {
		return releaseTimeout
	}
	return releaseTimeout - r.unanswered
}

func (r *releaser) releaseNow(ctx context.Context, lock Lock, limit time.Duration) error {
	began := time.Now()
	err := releaseWithin(ctx, lock, limit)
	if err != nil && !errors.Is(err, ErrLost) {
		r.unanswered += time.Since(began)
	}
	return err
}

// finishInBackground starts the remaining releases. If the server stays silent, their goroutine
// ends when the locks have expired.
func (r *releaser) finishInBackground() {
	if len(r.remaining) == 0 {
		return
	}
	go func() {
		for _, release := range r.remaining {
			release()
		}
	}()
}
