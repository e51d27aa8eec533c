package schedule

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/fencelock/fencelock"
)

// A replica that dies in its run cannot report that. So the winner of each slot leaves a receipt
// when its run has ended, and the winner of the next slot looks for it. ZooKeeper has no receipts,
// because its holds end with their process.

// receipt returns the name of the lock that is the receipt of s. Two names take turns, because a
// run can end while the receipt of the previous slot is still held.
func (r *runner) receipt(s slot) string {
	return fmt.Sprintf("%s%s/%d", r.name, claimSuffix, s.due.UnixNano()/s.period.Nanoseconds()%2)
}

// leaveReceipt keeps the receipt of s for as long as the next slot can be claimed.
func (r *runner) leaveReceipt(ctx context.Context, s slot) {
	if hold := time.Until(s.following().holdUntil()); hold > 0 {
		_ = r.touch(ctx, s, fencelock.MinHold(hold)) // if this fails, the next winner warns
	}
}

// checkReceipt warns if the slot before s has left no receipt.
func (r *runner) checkReceipt(ctx context.Context, s slot) {
	if r.touch(ctx, s.previous()) == nil {
		slog.WarnContext(ctx, "a scheduled run may be missing: its replica has died, none was up, "+
			"or the job is new", "name", r.name, "slot", s.previous().due)
	}
}

// firstSlot returns the slot with which Every begins. That is the current one if it may still be
// claimed, as after a restart. A server without the last receipt may have lost its claim, too.
func (r *runner) firstSlot(ctx context.Context, current slot) slot {
	if ctx.Err() == nil && current.checkTime(current.latestClaim()) == nil &&
		errors.Is(r.touch(ctx, current.previous()), fencelock.ErrHeld) {
		return current
	}
	return current.following()
}

// touch takes the receipt of s, if that is free, and releases it.
func (r *runner) touch(ctx context.Context, s slot, opts ...fencelock.Option) error {
	if r.settings.fixedTTL() {
		return errors.ErrUnsupported
	}
	ctx, cancel := context.WithTimeout(ctx, s.margin())
	defer cancel()
	opts = r.settings.options(s, append(opts, fencelock.Wait(0))...)
	lock, err := r.locker.Acquire(ctx, r.receipt(s), opts...)
	if err == nil {
		_ = lock.Release(ctx) // if this fails, the lock expires
	}
	return err
}
