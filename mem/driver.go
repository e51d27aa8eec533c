package mem

import (
	"context"
	"errors"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
)

// driver connects the lock engine in internal/lease with a Server. If you write
// a new backend, start from here: each method sends one request and returns what
// the server answered. The engine does everything else. It makes callers wait,
// passes locks on within the process, renews them and notices when one is lost.
//
// The functions given to roundTrip run on the server, each in one atomic step.
// A backend with a real server has a script or a transaction in their place.
type driver struct {
	server *Server
	link   *Link
}

var _ interface {
	lease.Driver
	lease.Queuer
	lease.Keeper
	lease.Sharer
	lease.Inspector
	lease.Looker
} = (*driver)(nil)

// Try acquires the lock if it is free.
func (d *driver) Try(ctx context.Context, r lease.Request) (lease.Grant, error) {
	// The TTL counts from the moment we send the request. Otherwise a slow reply
	// could make us believe that we still hold a lock that has already expired on
	// the server.
	sent := time.Now()
	grant, err := roundTrip(ctx, d, func(now time.Time) (lease.Grant, error) {
		return d.server.acquireLocked(r, now)
	})
	if err != nil {
		return lease.Grant{}, err
	}
	grant.Since = sent
	return grant, nil
}

// Queue acquires the lock. If it is not free, Queue waits in the server's queue
// until the lock is granted.
//
// While it waits, it repeats its request three times per TTL. These polls show
// the server that the waiter is alive: it grants no lock to a waiter that has
// been silent for a whole TTL.
//
// The grant may arrive long after the server has sent it. Therefore its TTL counts from
// our latest poll that the server had received by then.
func (d *driver) Queue(ctx context.Context, r lease.Request) (lease.Grant, error) {
	disconnected, err := d.link.connect()
	if err != nil {
		return lease.Grant{}, err
	}
	type result struct {
		grant lease.Grant
		err   error
	}
	results := make(chan result, 1)
	onReply := func(grant lease.Grant, err error) {
		if held, ok := errors.AsType[*fencelock.HeldError](err); ok { // we are still in the queue
			r.HeldBy(held.Holder)
			r.Refused(held.For)
			return
		}
		select {
		case results <- result{grant, err}:
		default: // the reply to another poll came first
		}
	}
	ticker := time.NewTicker(r.TTL / 3)
	defer ticker.Stop()
	for {
		d.poll(r, onReply)
		select {
		case res := <-results:
			return res.grant, res.err
		case <-disconnected:
			return lease.Grant{}, errDisconnected
		case <-ctx.Done():
			return lease.Grant{}, ctx.Err()
		case <-ticker.C:
		}
	}
}

// poll asks the server for a lock and for a place in its queue, and does not wait
// for the answer. onReply is called with a HeldError if the waiter has to wait,
// and again when the lock is granted.
func (d *driver) poll(r lease.Request, onReply func(lease.Grant, error)) {
	reply := func(grant lease.Grant, err error) {
		d.link.sendReply(func() { onReply(grant, err) })
	}
	w := &waiter{Request: r, sent: time.Now(), reply: reply}
	d.link.sendRequest(func() {
		d.server.handle(
			func(now time.Time) { d.server.enqueueLocked(w, now) },
			func(err error) { reply(lease.Grant{}, err) },
		)
	})
}

// Renew extends the leases that still belong to their attempts.
func (d *driver) Renew(ctx context.Context, rs []lease.Request, gs []lease.Grant, errs []error) {
	sent := time.Now() // the new TTLs count from here, as in Try
	results, err := roundTrip(ctx, d, func(now time.Time) ([]error, error) {
		results := make([]error, len(rs))
		for i, r := range rs {
			results[i] = d.server.renewLocked(r, now)
		}
		return results, nil
	})
	for i, r := range rs {
		switch {
		case err != nil: // we do not know whether the leases were extended
			errs[i] = err
		case results[i] != nil:
			errs[i] = results[i]
		default:
			gs[i].Since, gs[i].TTL = sent, r.TTL
		}
	}
}

// Release frees the lock if it still belongs to this attempt.
func (d *driver) Release(ctx context.Context, r lease.Request, _ lease.Grant) error {
	_, err := roundTrip(ctx, d, func(now time.Time) (struct{}, error) {
		return struct{}{}, d.server.endAttemptLocked(r, 0, now)
	})
	return err
}

// Keep releases the lock, but it stays taken for some time.
func (d *driver) Keep(ctx context.Context, r lease.Request, _ lease.Grant, left time.Duration) error {
	_, err := roundTrip(ctx, d, func(now time.Time) (struct{}, error) {
		return struct{}{}, d.server.endAttemptLocked(r, left, now)
	})
	return err
}

// CanShare reports that locks can be shared.
func (d *driver) CanShare() error { return nil }

// Undo removes whatever the attempt has left on the server. It may arrive there
// before the attempt itself does. That does no harm, because the server remembers
// that the attempt has ended and refuses it.
func (d *driver) Undo(ctx context.Context, r lease.Request) error {
	_, err := roundTrip(ctx, d, func(now time.Time) (struct{}, error) {
		_ = d.server.endAttemptLocked(r, 0, now) // the error only says that the attempt had no lock
		return struct{}{}, nil
	})
	return err
}

// Status returns what the server knows about the lock.
func (d *driver) Status(ctx context.Context, key string) (fencelock.Status, error) {
	return roundTrip(ctx, d, func(now time.Time) (fencelock.Status, error) {
		return d.server.statusLocked(key, now), nil
	})
}

// Look returns the indexes of the locks that are free.
func (d *driver) Look(ctx context.Context, _ string, keys []string) ([]int, error) {
	return roundTrip(ctx, d, func(now time.Time) (free []int, _ error) {
		for i, key := range keys {
			if !d.server.statusLocked(key, now).Held {
				free = append(free, i)
			}
		}
		return free, nil
	})
}

// Break frees the lock if first is still the first token of its lease.
func (d *driver) Break(ctx context.Context, key string, first fencelock.Token) error {
	_, err := roundTrip(ctx, d, func(now time.Time) (struct{}, error) {
		d.server.breakLocked(key, first, now)
		return struct{}{}, nil
	})
	return err
}

// roundTrip sends a request to the server, which calls do, and waits for the
// result. It returns as soon as ctx ends. The server may then still carry out the
// request.
func roundTrip[T any](ctx context.Context, d *driver, do func(now time.Time) (T, error)) (T, error) {
	type result struct {
		value T
		err   error
	}
	var zero T
	if err := ctx.Err(); err != nil {
		return zero, lease.Definite(err) // nothing was sent, so there is nothing to undo
	}
	disconnected, err := d.link.connect()
	if err != nil {
		return zero, err
	}
	results := make(chan result, 1)
	reply := func(value T, err error) {
		d.link.sendReply(func() { results <- result{value, err} })
	}
	d.link.sendRequest(func() {
		d.server.handle(
			func(now time.Time) {
				value, err := do(now)
				d.server.replyLocked(func() { reply(value, err) })
			},
			func(err error) { reply(zero, err) },
		)
	})
	select {
	case res := <-results:
		return res.value, res.err
	case <-disconnected:
		return zero, errDisconnected
	case <-ctx.Done():
		return zero, ctx.Err()
	}
}
