package pg

import (
	"context"
	"fmt"
	"time"

	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/session"
	"github.com/fencelock/fencelock/internal/sqllease"
)

// A wait in the queue has no time limit, but each of its requests has one. Otherwise one request that
// gets no answer would stop the waiter for good, and with it every caller of that name.

// whileAnswered runs f, and ends its ctx if limit passes without a call of answered. The error is
// then temporary, so the engine undoes the attempt and the waiter makes a new one.
func whileAnswered(ctx context.Context, limit time.Duration, f func(ctx context.Context, answered func()) error) error {
	watched, cancel := context.WithCancel(ctx)
	defer cancel()
	timer := time.AfterFunc(limit, cancel)
	defer timer.Stop()
	err := f(watched, func() { timer.Reset(limit) })
	if err != nil && watched.Err() != nil && ctx.Err() == nil {
		return lease.Temporary(lease.Delay{Cause: sqllease.Silence(limit)})
	}
	return err
}

// connectInTime is connect with a limit. The pool's ConnectTimeout ends with the login, and may be unset.
func (d *database) connectInTime(ctx context.Context, method string, ttl time.Duration) (*conn, error) {
	limited, cancel := context.WithTimeout(ctx, lease.AnswerLimit(ttl))
	defer cancel()
	c, err := d.connect(limited, method, ttl)
	if err != nil && limited.Err() != nil && ctx.Err() == nil {
		return nil, fmt.Errorf("%w: %w", session.ErrBusy, sqllease.Silence(lease.AnswerLimit(ttl)))
	}
	return c, err
}
