package zk

import (
	"context"
	"errors"

	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/zksession"
)

// If the server refuses to delete a node, the node blocks its name for as long as the session
// lives, and waiters or new attempts can keep a session alive for ever. Closing the session needs
// no permission, so we do that as soon as it costs nobody a lock. Until then, the engine repeats
// the deletion. The waiters of a closed session lose their places, and queue again in a new one.

// afterRefusal returns the result of a removal that the server has refused.
func (d *driver) afterRefusal(ctx context.Context, a *attempt, refusal error) error {
	if !d.endUnlessHolding(a.session) {
		return refusal
	}
	return lease.Final(errors.Join(refusal, a.session.Close(ctx)))
}

// endUnlessHolding ends s unless it has a lock. It keeps d.mu locked until s has ended, so that no
// attempt becomes a holder in between.
func (d *driver) endUnlessHolding(s *zksession.Session) (ended bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, a := range d.attempts {
		// A release that has not sent its request yet would report a loss.
		aboutToRelease := a.state == removing && a.reachedFront && !a.deleteSent.Load()
		if a.session == s && (a.state == holding || aboutToRelease) {
			return false
		}
	}
	s.End()
	d.refused = s
	return true
}

// awaitRefusedSession waits until the session that endUnlessHolding has ended last is closed, or
// until ctx ends. Before that, a repeated attempt could take its own earlier node for a holder.
func (d *driver) awaitRefusedSession(ctx context.Context) {
	d.mu.Lock()
	s := d.refused
	d.mu.Unlock()
	if s != nil {
		_ = s.Close(ctx)
	}
}
