package mysql_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/testlock"
	"github.com/fencelock/fencelock/mysql"
)

// These fail the test if they cannot; see testlock.
var (
	long       = testlock.Long
	acquire    = testlock.Acquire
	release    = testlock.Release
	cycle      = testlock.Cycle
	lost       = testlock.Lost
	eventually = testlock.Eventually
)

// giveUp waits for a lock that somebody else has, and returns the error. A busy server may not answer within the time. Only
// then does it try again, with twice the time.
func giveUp(t testing.TB, l fencelock.Locker, name string, wait time.Duration) error {
	t.Helper()
	for ctx := long(t); ; wait *= 2 {
		_, err := l.Acquire(ctx, name, fencelock.Wait(wait))
		unanswered := errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, fencelock.ErrHeld)
		if !unanswered || ctx.Err() != nil {
			return err
		}
	}
}

// open returns a Locker that is closed with the test.
func open(t testing.TB, style constructor, db *sql.DB, opts ...fencelock.Option) *mysql.Locker {
	t.Helper()
	l, err := style(db, opts...)
	return testlock.Open(t, l, err)
}
