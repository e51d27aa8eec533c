package mysql

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/option"
	"github.com/fencelock/fencelock/internal/session"
)

// sessions is the lease.Driver of NewAdvisory and NewRow: each lock belongs to a session on the server, and ends with it.
type sessions struct {
	*session.Driver
	tables
	pool   *pool
	ttl    time.Duration
	method sessionMethod

	longWaitsFail atomic.Bool // something ends the connections of statements that wait for longer than shortWait
}

// sessionMethod is what NewAdvisory and NewRow do differently. Its functions are called while the caller uses c.
type sessionMethod interface {
	// lockName returns the name of the GET_LOCK for a key. The holder of the lock has this one, too.
	lockName(key string) string

	// lock takes the lock. If another session has it, lock waits, or returns a *fencelock.HeldError if the caller does not
	// want to wait. Then it has left nothing on the server. After any other error, the session may have the lock.
	lock(ctx context.Context, c *conn, r lease.Request, wait bool) error

	// createTokens is called when c has the lock. When it returns, the tokens are committed, and the session still had the
	// lock after that. Otherwise the next holder might have got lower tokens.
	createTokens(ctx context.Context, c *conn, r lease.Request) (lease.Grant, error)

	// unlock releases the lock. A *fencelock.LostError means that the session did not have it any more.
	unlock(ctx context.Context, c *conn, r lease.Request) error

	// free returns the index of the first prefix + name that is free at the moment, or -1. It uses the
	// pool.
	free(ctx context.Context, d *sessions, names []string) (int, error)
}

func newSessions(s settings, m sessionMethod) *sessions {
	d := &sessions{tables: s.tables, pool: s.pool, ttl: min(s.TTL, maxTimeout), method: m}
	d.Driver = session.New(d.ttl, func(ctx context.Context) (session.Session, error) {
		c, err := d.connect(ctx)
		if silent(err) {
			return nil, fmt.Errorf("%w: %w", session.ErrBusy, err) // so that a waiter tries again
		}
		if err != nil {
			return nil, err // and not a nil *conn in an interface
		}
		return c, nil
	})
	d.HolderOf = func(ctx context.Context, key string) (string, error) { return d.holderOf(ctx, d.pool, key) }
	return d
}

func (d *sessions) free(ctx context.Context, names []string) (int, error) {
	return d.method.free(ctx, d, names)
}

// fixTTL makes TTL an option for New only, because the sessions tell the server when they are opened.
// Such a session cannot keep a schedule.
func fixTTL(s *option.Set) {
	s.Fix(option.TTL)
	s.Scheduling.Refusal = option.EndsWithConnection
}

// Lock implements session.Session.
func (c *conn) Lock(ctx context.Context, r lease.Request, wait bool) (g lease.Grant, err error) {
	err = c.use(ctx, func(ctx context.Context) error {
		c.markDirty()
		err := c.method.lock(ctx, c, r, wait)
		if errors.Is(err, fencelock.ErrHeld) {
			c.markClean()
			if !wait {
				holder, _ := c.holderOf(ctx, c, r.Key)
				return &fencelock.HeldError{Holder: holder}
			}
		}
		if err != nil {
			return err
		}
		g, err = c.method.createTokens(ctx, c, r)
		if err == nil {
			// If ctx ends just as a reply arrives, go-sql-driver reports success but closes the
			// connection, which ends the lock.
			return ctx.Err()
		}
		if !lease.IsDefinite(err) {
			return err
		}
		// The request was impossible from the beginning, for example because of its MinToken.
		if unlockErr := c.method.unlock(ctx, c, r); unlockErr != nil {
			return fmt.Errorf("%w; the release after this error failed, too: %w", err, unlockErr)
		}
		c.markClean()
		return err
	})
	return g, err
}

// Unlock implements session.Session.
func (c *conn) Unlock(ctx context.Context, r lease.Request) error {
	err := c.use(ctx, func(ctx context.Context) error {
		err := c.method.unlock(ctx, c, r)
		if err == nil {
			c.markClean()
		}
		return err
	})
	if err != nil && ctx.Err() == nil && c.life.Err() != nil && context.Cause(c.life) != errClosed {
		return &fencelock.LostError{Reason: fencelock.SessionGone, Cause: err} // the lock ended with the session
	}
	return err
}

const (
	// maxWait is how long one statement waits for a lock. Then the session has to join the server's queue again, at its
	// end. So processes that wait for longer than this are not served in order.
	maxWait = time.Hour

	// shortWait is used instead after a longer wait has ended the connection. readTimeout in the DSN does that, and so do
	// some proxies. We cannot know it in advance.
	shortWait = 30 * time.Second
)

// waitInQueue runs a statement that waits in a queue of the server for the given time.
func (c *conn) waitInQueue(ctx context.Context, statement func(wait time.Duration) error) error {
	wait := maxWait
	if c.longWaitsFail.Load() {
		wait = shortWait
	}
	start := time.Now()
	c.mayWait = wait
	err := statement(wait)
	c.mayWait = 0
	if err == nil || ctx.Err() != nil || c.life.Err() == nil || silent(err) {
		return err
	}
	waited := time.Since(start).Round(time.Millisecond)
	err = fmt.Errorf("the connection ended while it waited for the lock, after %v; "+
		"if the DSN or URL sets readTimeout, or a proxy ends silent connections, allow more than %v: %w", waited, shortWait, err)
	if waited <= shortWait {
		return err
	}
	c.longWaitsFail.Store(true)
	return lease.Temporary(err) // the next attempt uses shortWait
}
