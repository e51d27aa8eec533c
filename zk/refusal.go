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

// retry says which refused deletion in a queue was repeated last, and when.
type retry struct {
	attempt *attempt
	sent    time.Time
}

// mayRetryRemoval returns gozk.ErrNoAuth if a has to wait for the end of refusalPause. The
// permission to delete belongs to the container, so one answer holds for all nodes in it.
func (d *driver) mayRetryRemoval(a *attempt) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if a.refusedSince.IsZero() || a.session.Err() != nil {
		return nil
	}
	if last := d.lastRetry[a.queue]; last.attempt != a && time.Since(last.sent) < refusalPause {
		return gozk.ErrNoAuth
	}
	d.lastRetry[a.queue] = retry{a, time.Now()}
	return nil
}

// afterRefusal returns the result of a removal that the server has refused.
func (d *driver) afterRefusal(ctx context.Context, a *attempt, refusal error) error {
	if !d.endSessionIfDue(a) {
		return refusal
	}
	return lease.Final(errors.Join(refusal, a.session.Close(ctx)))
}

// endSessionIfDue ends the session of an attempt whose removal was refused, if the rules above
// allow that. It keeps d.mu locked until then, so that no attempt becomes a holder in between.
func (d *driver) endSessionIfDue(refused *attempt) (ended bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if refused.refusedSince.IsZero() {
		refused.refusedSince = time.Now()
	}
	s := refused.session
	spareWaiters := time.Since(refused.refusedSince) < validFor(s)
	for _, a := range d.attempts {
		if a.session == s && (a.hasLock() || spareWaiters && a.state != removing) {
			return false
		}
	}
	s.End()
	d.refused = s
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
