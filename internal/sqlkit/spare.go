package sqlkit

import (
	"context"
	"fmt"
	"time"
)

// A Locker of OpenLease has a spare pool that only renewals use, so that its other requests cannot
// starve them. A renewal that asks there keeps its place in the first pool, too. It must not depend
// on a login, which may be refused, be slow, or get no answer.

// fullPoll is how often a waiting renewal looks at the first pool again. Neither database/sql nor
// pgxpool tells a request that it has to wait, and one look is not enough: other requests can fill
// the pool first, and pgxpool counts a connection as idle on its way to a waiter.
const fullPoll = 10 * time.Millisecond

type renewalKey struct{}

// ForRenewal returns a ctx whose requests may use the spare pool.
func ForRenewal(ctx context.Context) context.Context {
	return context.WithValue(ctx, renewalKey{}, true)
}

// IsRenewal reports whether ctx comes from ForRenewal.
func IsRenewal(ctx context.Context) bool { return ctx.Value(renewalKey{}) != nil }

// Lender is one of the two pools of OpenLease.
type Lender[C any] interface {
	Conn(ctx context.Context) (C, error) // returns once ctx has ended
	Size() int                           // includes the logins that are under way
	IdleConns() int
	CloseIdleConns()
}

// BesideSpare runs a request other than a renewal on the first pool. If the server is full, spare
// may have the connection that the request needs. So it then empties spare and repeats the request.
// Otherwise calls would fail for a user that may have just the four connections of the first pool.
func BesideSpare[C any](ctx context.Context, spare Lender[C], isFull func(error) bool, request func() error) error {
	wasOpen := spare.Size() > 0 // the server notices a closed connection a moment later
	return Retry(ctx, func(err error) bool {
		if !isFull(err) || !wasOpen && spare.Size() == 0 {
			return false
		}
		wasOpen = true
		spare.CloseIdleConns()
		return true
	}, request)
}

// ConnForRenewal asks first for a connection. It also asks spare if first is full, or needs a login
// that spare may not need. It returns the connection that comes first. The other request goes on
// until ctx ends, and its connection is given back.
func ConnForRenewal[C any](ctx context.Context, first, spare Lender[C], giveBack func(C)) (C, error) {
	type answer struct {
		conn C
		err  error
	}
	answers, returned := make(chan answer), make(chan struct{})
	defer close(returned)
	ask := func(pool Lender[C]) {
		conn, err := pool.Conn(ctx)
		select {
		case answers <- answer{conn, err}:
		case <-returned:
			if err == nil {
				giveBack(conn)
			}
		}
	}
	isFull := func() bool { return first.Size()-first.IdleConns() >= OwnConnections }

	needsSpare := isFull() || first.IdleConns() == 0 && spare.Size() > 0
	go ask(first)
	for ; !needsSpare; needsSpare = isFull() {
		select {
		case only := <-answers:
			return only.conn, only.err
		case <-time.After(fullPoll):
		}
	}
	go ask(spare)
	earlier := <-answers
	if earlier.err == nil {
		return earlier.conn, nil
	}
	later := <-answers
	if later.err != nil {
		later.err = fmt.Errorf("%w; in the Locker's other pool: %w", earlier.err, later.err)
	}
	return later.conn, later.err
}
