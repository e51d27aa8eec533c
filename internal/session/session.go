// Package session is the lease.Driver for locks that a database server ties to a session. A session is a connection
// that holds the lock as long as it lives. There are several such locks: PostgreSQL's advisory locks, MySQL's GET_LOCK,
// and locked rows in an open transaction. Each of them implements [Session]. This package does what is the same for
// all: it decides which connection serves which attempt and when a connection may be used again, and it makes certain
// that a session ends.
//
// A connection carries one lock at most, and it is never lent to anybody else. If it is uncertain what the server has
// done, the connection is closed. The server must end a session that has been silent for the TTL, because nobody else
// could. [Session.Ping] proves that the session is alive.
package session

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/backoff"
	"github.com/fencelock/fencelock/internal/lease"
)

// Session is a connection that only we use. Its methods are called one at a time. Only Close may be called at any
// moment; it makes the others return. All of them return at once when ctx ends.
type Session interface {
	// Lock takes the lock, and then a block of tokens, which are committed when Lock returns. It sets First, Last and
	// Since. The last one is the time at which it sent the last request, because the server counts the TTL from then.
	//
	// If another session has the lock, Lock returns a *HeldError, which may say who that is. With wait, it calls r.Refused instead and stays in the
	// server's queue until ctx ends. After ErrHeld and after an error marked Definite or Unfit, the session can be used
	// again. After any other error, it must be closed.
	Lock(ctx context.Context, r lease.Request, wait bool) (lease.Grant, error)

	// Ping makes the server count the TTL from the beginning. It fails only if the session must be closed.
	Ping(ctx context.Context) error

	// Unlock releases the lock. A *LostError means that this session did not have it any more. After any error, the
	// session must be closed.
	Unlock(ctx context.Context, r lease.Request) error

	// Life ends as soon as we notice that the connection has ended.
	Life() context.Context

	// Close ends the session. It returns nil when the server has certainly released its lock and its place in a queue.
	// It needs another connection to find that out. If the session has neither, Close only closes the connection. Close
	// may be called again.
	Close(ctx context.Context) error
}

// Driver is a lease.Driver and a lease.Queuer and Idler.
type Driver struct {
	// HolderOf describes the process that has the lock, by its option Holder, or returns "" if nobody knows. It may be nil. It is
	// called while an attempt waits, and must not use the attempt's session. Lock itself does the same for a refusal.
	HolderOf func(ctx context.Context, key string) (string, error)

	open func(ctx context.Context) (Session, error)
	ttl  time.Duration

	mu   sync.Mutex
	idle []idleSession   // the longest idle first
	uses map[string]*use // by attempt
}

// ErrBusy is for the function that opens a session. If its error matches, Acquire goes on waiting.
var ErrBusy = errors.New("no session is available at the moment")

// New returns a driver whose sessions are opened by open. The server ends them when they have been silent for ttl. A
// new session has no lock. If open fails, it leaves no connection behind.
func New(ttl time.Duration, open func(ctx context.Context) (Session, error)) *Driver {
	return &Driver{open: open, ttl: ttl, uses: make(map[string]*use)}
}

// AwaitConnections makes d wait for a session while the server is full. Call it before d is used.
func (d *Driver) AwaitConnections(isFull func(error) bool) {
	open := d.open
	d.open = func(ctx context.Context) (Session, error) {
		return backoff.AwaitConnection(ctx, isFull, func() (Session, error) { return open(ctx) })
	}
}

// Try implements lease.Driver.
func (d *Driver) Try(ctx context.Context, r lease.Request) (lease.Grant, error) {
	return d.lock(ctx, r, false)
}

// Queue implements lease.Queuer.
func (d *Driver) Queue(ctx context.Context, r lease.Request) (lease.Grant, error) {
	return d.lock(ctx, r, true)
}

func (d *Driver) lock(ctx context.Context, r lease.Request, wait bool) (lease.Grant, error) {
	for {
		s, used, err := d.take(ctx)
		if errors.Is(err, ErrBusy) {
			return lease.Grant{}, lease.Temporary(err)
		}
		if err != nil {
			return lease.Grant{}, lease.Definite(err)
		}
		u := d.begin(r.Attempt, s)
		g, err := d.lockIn(ctx, s, r, wait)
		switch {
		case err == nil:
			g.TTL, g.Life = d.ttl, s.Life()
			return g, nil
		case lease.IsDefinite(err):
			d.putBack(ctx, r.Attempt, s)
			return lease.Grant{}, err
		}
		// The server may have ended an idle session, and we have not noticed it. Then try another one. The same happens if a
		// session that was used before breaks later, while the attempt waits. If a new session breaks then, Acquire returns the
		// error. The engine calls Undo after all other errors.
		if !used || ctx.Err() != nil || d.end(ctx, r.Attempt, u, nil) != nil {
			return lease.Grant{}, err
		}
	}
}

// lockIn asks who has the lock only while the session waits for it. The question needs a connection,
// too, and before that it could take the last one that a pooler has for the session.
func (d *Driver) lockIn(ctx context.Context, s Session, r lease.Request, wait bool) (lease.Grant, error) {
	if wait {
		defer d.reportHolder(ctx, r)()
	}
	return s.Lock(ctx, r, wait)
}

// Release implements lease.Driver.
func (d *Driver) Release(ctx context.Context, r lease.Request, _ lease.Grant) error {
	u := d.use(r.Attempt)
	if u == nil {
		return nil // an earlier call has done it
	}
	err := u.unlock(ctx, r)
	if err == nil {
		d.putBack(ctx, r.Attempt, u.session)
		return nil
	}
	return d.end(ctx, r.Attempt, u, err)
}

// Undo implements lease.Driver.
func (d *Driver) Undo(ctx context.Context, r lease.Request) error {
	u := d.use(r.Attempt)
	if u == nil {
		return nil
	}
	err := d.end(ctx, r.Attempt, u, nil)
	if errors.Is(err, fencelock.ErrLost) {
		return nil
	}
	return err
}

// Renew implements lease.Driver.
func (d *Driver) Renew(ctx context.Context, rs []lease.Request, gs []lease.Grant, errs []error) {
	pings := make([]*ping, len(rs))
	for i, r := range rs {
		if u := d.use(r.Attempt); u != nil {
			pings[i] = u.sendPing()
		}
	}
	for i, p := range pings {
		if p == nil { // it is being given up
			errs[i] = errEnded
			continue
		}
		select {
		case <-p.done:
			errs[i] = p.err
		case <-ctx.Done():
			errs[i] = ctx.Err()
		}
		if errs[i] == nil {
			gs[i].Since, gs[i].TTL = p.sent, d.ttl
		}
	}
}

// Idle implements lease.Idler.
func (d *Driver) Idle(ctx context.Context) error {
	d.mu.Lock()
	idle := d.idle
	d.idle = nil
	for attempt, u := range d.uses {
		if u.outlived(d.ttl) { // we could not ask the server, but it has ended the session
			delete(d.uses, attempt)
		}
	}
	d.mu.Unlock()
	var errs []error
	for _, r := range idle {
		errs = append(errs, r.session.Close(ctx))
	}
	return errors.Join(errs...)
}
