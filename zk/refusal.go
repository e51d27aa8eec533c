package zk

import (
	"context"
	"errors"
	"time"

	gozk "github.com/go-zookeeper/zk"

	"github.com/fencelock/fencelock/internal/lease"
)

// If the server refuses to delete a node, the node blocks its name for as long as the session
// lives, and waiters or new attempts can keep a session alive for ever. Closing the session needs
// no permission, but it also ends all other attempts. So the engine repeats the deletion until:
//
//   - it succeeds,
//   - no other call uses the session, or
//   - the refusal has lasted for a TTL, and the session has no lock. Its waiters lose their places,
//     and queue again in a new session.

// refusalPause is how long the other refused deletions in a queue wait after one has been repeated.
// Each call for the name can leave a node, so the requests would otherwise grow with the calls.
const refusalPause = 500 * time.Millisecond

// refusal says that the server refuses deletions in a queue. It is dropped as soon as one of the
// refused attempts is forgotten.
type refusal struct {
	since time.Time

	retried   *attempt // whose deletion was repeated last
	retriedAt time.Time
}

// mayRetryRemoval returns gozk.ErrNoAuth if a has to wait for the end of refusalPause. The
// permission to delete belongs to the container, so one answer usually holds for all nodes in it.
func (d *driver) mayRetryRemoval(a *attempt) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	r := d.refusals[a.queue]
	if r == nil || !a.refused || a.session.Err() != nil {
		return nil
	}
	if r.retried != a && time.Since(r.retriedAt) < refusalPause {
		return gozk.ErrNoAuth
	}
	r.retried, r.retriedAt = a, time.Now()
	return nil
}

// afterRefusal returns the result of a removal that the server has refused with err.
func (d *driver) afterRefusal(ctx context.Context, a *attempt, err error) error {
	if !d.endSessionIfDue(a) {
		return err
	}
	return lease.Final(errors.Join(err, a.session.Close(ctx)))
}

// endSessionIfDue records that the removal of a was refused, and ends the session if the rules
// above allow that. It keeps d.mu locked until then, so that no attempt becomes a holder meanwhile.
func (d *driver) endSessionIfDue(a *attempt) (ended bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if a.session != d.session { // it has been closed already
		return true
	}
	a.refused = true
	if d.refusals[a.queue] == nil {
		d.refusals[a.queue] = &refusal{since: time.Now()}
	}
	spareWaiters := time.Since(d.refusals[a.queue].since) < a.session.Timeout()
	for _, other := range d.attempts {
		if other.hasLock() || spareWaiters && other.state != removing {
			return false
		}
	}
	a.session.End()
	d.refused = a.session
	return true
}

// hasLock reports whether the end of the session would cost a lock. That includes a release that
// has not sent its request yet, because it would report a loss. The caller has locked driver.mu.
func (a *attempt) hasLock() bool {
	return a.state == holding || a.state == removing && a.reachedFront && !a.deleteSent.Load()
}

// awaitRefusedSession waits until the session that endSessionIfDue has ended last is closed, or
// until ctx ends. Before that, a repeated attempt could take its own earlier node for a holder.
func (d *driver) awaitRefusedSession(ctx context.Context) {
	d.mu.Lock()
	s := d.refused
	d.mu.Unlock()
	if s != nil {
		_ = s.Close(ctx)
	}
}
