package sqllease

import (
	"context"
	"errors"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/backoff"
	"github.com/fencelock/fencelock/internal/lease"
)

// Listener receives the notifications of a database.
type Listener interface {
	// Add returns a channel that receives something when the attempt with this ID may have the lock. The channel needs
	// a buffer. It also receives something when notifications begin to work, because some may have been missed before.
	Add(queueID string) <-chan struct{}
	Remove(queueID string)

	// Works reports whether notifications arrive at the moment.
	Works() bool
}

// Queue implements lease.Queuer.
func (d *Driver) Queue(ctx context.Context, r lease.Request) (lease.Grant, error) {
	a := d.attempt(r)
	p := poller{driver: d, pauses: backoff.Backoff{Jitter: backoff.Half}}
	if d.listener != nil {
		p.notified = d.listener.Add(a.QueueID)
		defer d.listener.Remove(a.QueueID)
	}
	g, queued, err := d.wait(ctx, a, &p)
	if err != nil && queued && lease.IsDefinite(err) {
		// Others of this process may go on waiting, so the engine must know that the error concerns only this attempt. But
		// it would not call Undo then, and the attempt would stay in the queue.
		err = d.cancelAfter(ctx, a, err)
	}
	return g, err
}

// wait returns when the attempt has the lock, or cannot get it. It also reports whether the attempt may be in the queue.
func (d *Driver) wait(ctx context.Context, a Attempt, p *poller) (g lease.Grant, queued bool, err error) {
	var row Row
	ask := func(request func(context.Context) (Row, error)) error {
		return Within(ctx, lease.AnswerLimit(a.TTL), func(ctx context.Context) (failure error) {
			row, failure = request(ctx)
			return failure
		})
	}
	enqueue := func(ctx context.Context) (Row, error) { return d.table.Enqueue(ctx, a) }
	read := func(ctx context.Context) (Row, error) { return d.read(ctx, a) }
	take := func(ctx context.Context) (refusal Row, failure error) {
		g, refusal, failure = d.take(ctx, &a)
		return refusal, failure
	}
	for {
		if row.Place == 0 { // not yet, or it was removed because it did not come in time
			if err = ask(enqueue); err != nil {
				return g, queued, err
			}
			queued = true
		}
		if left := row.RefusedFor(a.Attempt); left > 0 {
			a.HeldBy(row.heldBy(a.Attempt))
			a.Refused(left)
			notified, err := p.pause(ctx, row, left)
			if err != nil {
				return g, queued, err
			}
			if !notified {
				if err = ask(read); err != nil {
					return g, queued, err
				}
				if row.RefusedFor(a.Attempt) > 0 {
					continue
				}
			}
		}
		if err = ask(take); !errors.Is(err, fencelock.ErrHeld) {
			return g, queued, err
		}
		if row.RefusedFor(a.Attempt) == 0 { // the row does not say why, so the next round would not pause
			if err = backoff.Sleep(ctx, min(d.backoffMin, longestPause)); err != nil {
				return g, queued, err
			}
		}
	}
}

// poller makes the pauses between two looks at the row.
type poller struct {
	driver   *Driver
	notified <-chan struct{}
	place    int // at the last look
	pauses   backoff.Backoff
}

// longestPause is much shorter than Reserve, so that the first in the queue does not miss its turn. That can only happen if the
// option Backoff sets a shortest pause that is longer.
const longestPause = Reserve / 2

// pause waits until it is time to look at the row again. It reports true if it was ended by a notification. left is the time
// until the attempt may have the lock if nobody renews it.
func (p *poller) pause(ctx context.Context, row Row, left time.Duration) (notified bool, err error) {
	place := row.Place
	if place == 0 { // the queue is full
		place = row.Waiters + 1
	}
	shortest, longest := p.driver.backoffMin, p.driver.backoffMax
	if p.place != place {
		p.place = place
		p.pauses.Reset()
	}
	if p.notified != nil && p.driver.listener.Works() {
		p.pauses.Min, p.pauses.Max = longest, longest // only in case that a notification gets lost
	} else {
		p.pauses.Max = min(max(shortest, longestPause), longest)
		p.pauses.Min = max(1, min(shortest, longestPause)*time.Duration(place)/2, shortest/2)
	}
	// Until the reservation is over, only the first may have the lock. left may be the longest Duration.
	slack := time.Millisecond
	if place > 1 {
		slack += Reserve
	}
	notified, _ = backoff.SleepOrWake(ctx, min(p.pauses.Next()-slack, left)+slack, p.notified)
	return notified, ctx.Err()
}
