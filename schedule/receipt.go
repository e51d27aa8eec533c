package schedule

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/option"
)

// A replica that dies in its run cannot report that. So the winner of each slot of Every leaves a
// receipt when its run has ended, and the winner of the next slot looks for it. A receipt is a lock
// that MinHold keeps until the next slot's claim is over.

// Two names take turns, because a run can end while the previous receipt is still held.
const evenReceipt, oddReceipt = claimSuffix + "/0", claimSuffix + "/1"

// receipt returns the name of the receipt of s, such as "report/schedule/0/1m0s". It includes the
// period, because a receipt of another period says nothing about s, nor about how long its claim
// stays taken. Only a job's name of almost the greatest length leaves no room for the period.
func (r *runner) receipt(s slot) string {
	turn := oddReceipt
	if s.due.Truncate(2 * s.period).Equal(s.due) {
		turn = evenReceipt
	}
	name := r.name + turn + "/" + s.period.String()
	return name[:min(len(name), option.MaxName)]
}

// hasReceipts is false if the locks belong to a session, as on ZooKeeper. A receipt would end with
// its process there, and Close would wait for it.
func (c settings) hasReceipts() bool { return !c.Fixed(option.TTL) }

// leaveReceipt records that the run of s has ended. If that fails, the next winner warns. It never
// delays the next slot.
func (r *runner) leaveReceipt(ctx context.Context, s slot) {
	next := s.following()
	if !r.settings.hasReceipts() || !time.Now().Before(next.due) {
		return
	}
	ctx, cancel := context.WithDeadline(ctx, next.due)
	defer cancel()
	attempts, stop := context.WithTimeout(ctx, s.margin())
	defer stop()
	_ = s.retry(attempts, func() error {
		hold := fencelock.MinHold(max(time.Until(next.holdUntil()), 0))
		lock, err := r.locker.Acquire(attempts, r.receipt(s),
			r.settings.options(s, fencelock.Wait(0), hold)...)
		if err == nil {
			s.release(ctx, lock)
		}
		return err
	})
}

// checkReceipt warns unless it finds the receipt of the slot before s, which this replica has won.
func (r *runner) checkReceipt(ctx context.Context, s slot) {
	if !r.settings.hasReceipts() {
		return
	}
	found, err := r.findReceipt(ctx, s.previous())
	if found {
		return
	}
	attrs := []any{"name", r.name, "slot", s.previous().due}
	if err != nil {
		attrs = append(attrs, "error", err)
	}
	slog.WarnContext(ctx, "a scheduled run may be missing, and so may those before it: "+
		"its replica has died, none was up, or the job is new", attrs...)
}

// findReceipt reports whether s has a receipt. A wrapper may lack Status, and then it has to try
// the lock. That makes a free receipt look taken for a moment, so call it only with the next claim.
func (r *runner) findReceipt(ctx context.Context, s slot) (bool, error) {
	asking, cancel := context.WithTimeout(ctx, s.margin())
	defer cancel()
	if l, ok := r.locker.(fencelock.Inspector); ok {
		return s.isHeld(asking, l, r.receipt(s))
	}
	lock, err := r.locker.Acquire(asking, r.receipt(s), r.settings.options(s, fencelock.Wait(0))...)
	if errors.Is(err, fencelock.ErrHeld) {
		return true, nil
	}
	if err == nil {
		s.release(ctx, lock)
	}
	return false, err
}

// mayJoin reports whether a replica that has started after s was due may still claim it. A free
// claim does not prove that nobody has run s, because the server may have lost the claim. The
// previous receipt rules out a server that has come back empty. It does not rule out one that has
// returned to a snapshot from before the claim, and s can then run twice.
//
// mayJoin only reads. If it tried the receipt, a replica that starts at the same moment would find
// it held.
func (r *runner) mayJoin(ctx context.Context, s slot) bool {
	l, ok := r.locker.(fencelock.Inspector)
	ctx, cancel := context.WithDeadline(ctx, s.latestClaim())
	defer cancel()
	if !ok || !r.settings.hasReceipts() || ctx.Err() != nil {
		return false
	}
	if claimed, err := s.isHeld(ctx, l, r.name+claimSuffix); claimed || err != nil {
		return false
	}
	found, _ := s.isHeld(ctx, l, r.receipt(s.previous())) // if s is lost, the next winner warns
	return found
}

// isHeld asks about the lock name until the server answers or ctx ends.
func (s slot) isHeld(ctx context.Context, l fencelock.Inspector, name string) (bool, error) {
	var status fencelock.Status
	err := s.retry(ctx, func() (err error) {
		status, err = l.Status(ctx, name)
		return err
	})
	return err == nil && status.Held, err
}

// release waits for at most a margin. If the release fails, the lock expires.
func (s slot) release(ctx context.Context, lock fencelock.Lock) {
	ctx, cancel := context.WithTimeout(ctx, s.margin())
	defer cancel()
	_ = lock.Release(ctx)
}
