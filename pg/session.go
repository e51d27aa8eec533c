package pg

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/option"
	"github.com/fencelock/fencelock/internal/session"
	"github.com/fencelock/fencelock/internal/sqlkit"
)

// A lock of NewAdvisory or NewRow is an advisory lock of a session, which is a connection of our own. An acquire that
// does not have to wait is one statement, which takes the lock and its tokens (token.go). One that has to wait gets a
// place in a queue first (queue.go), and takes its tokens when it has the lock. So the tokens rise in the order of the
// holders. NewRow also locks a row (row.go).

// method is how a session locks.
type method int

const (
	advisoryLock method = iota
	rowLock
)

func (m method) String() string {
	if m == rowLock {
		return "Row"
	}
	return "Advisory"
}

// number returns the number of the advisory lock for a key. The two methods do not exclude each other.
func (m method) number(key string) int64 {
	id := sqlkit.KeyOf(key)
	if m == rowLock {
		return int64(binary.BigEndian.Uint64(id[8:]))
	}
	return id.Int64()
}

// lockSession is a session.Session.
type lockSession struct {
	*conn
	method method
	tokens tokenBlock // of the last lock
}

// sessions is the driver of NewAdvisory and NewRow.
type sessions struct {
	*session.Driver
	db     *database
	method method
}

func newSessions(m method, pool *pgxpool.Pool, opts []fencelock.Option) (*Locker, error) {
	return newLocker("New"+m.String(), pool, opts, func(d *database, set *option.Set) (lockDriver, error) {
		set.Fix(option.TTL) // the server ends a session that has been silent for this time
		ttl := set.TTL
		open := func(ctx context.Context) (session.Session, error) {
			c, err := retryIfPoolerIsFull(ctx, func() (*conn, error) { return d.connect(ctx, m.String(), ttl) })
			if err != nil {
				return nil, err
			}
			return &lockSession{conn: c, method: m}, nil
		}
		s := &sessions{session.New(ttl, open), d, m}
		s.HolderOf = func(ctx context.Context, key string) (string, error) {
			status, err := s.Status(ctx, key)
			return status.Holder, err
		}
		return s, nil
	})
}

// CanShare implements lease.Sharer.
func (s *sessions) CanShare() error {
	if s.method == rowLock {
		return errNotShared
	}
	return nil
}

var errNotShared = errors.New("of the locks of package pg, only those of NewAdvisory can be shared")

// Lock implements session.Session.
func (s *lockSession) Lock(ctx context.Context, r lease.Request, wait bool) (g lease.Grant, err error) {
	err = s.do(ctx, func(ctx context.Context) error {
		s.mayHoldLock = true
		g, err = s.lock(ctx, r, wait)
		if err == nil {
			return nil
		}
		if errors.Is(err, fencelock.ErrHeld) && s.method == advisoryLock {
			s.mayHoldLock = false
			return err
		}
		// The server may have taken the lock before the error occurred, and an advisory lock survives a rollback.
		if uncleared := s.unlockAll(ctx); uncleared != nil {
			// err is not wrapped, because the engine would take it as definite and skip Undo.
			return fmt.Errorf("%v; the clean-up after this error failed, too: %w", err, uncleared)
		}
		s.mayHoldLock = false
		if !lease.IsDefinite(err) {
			err = lease.Definite(err)
		}
		return err
	})
	return g, err
}

func (s *lockSession) lock(ctx context.Context, r lease.Request, wait bool) (g lease.Grant, err error) {
	number, queued := s.method.number(r.Key), (*place)(nil)
	for {
		err = sqlkit.Retry(ctx, isRetryable, func() error {
			g.Since = time.Now()
			s.tokens, err = lockAndIssueTokens(ctx, s.c, s.db.t, &number, s.name, r)
			return err
		})
		if !wait && errors.Is(err, fencelock.ErrHeld) {
			held := new(fencelock.HeldError)
			if all, err := readLocks(ctx, s.c, s.db.t, s.method, nil, r.Key); err == nil {
				held.Holder = all[0].Holder
			}
			return g, held
		}
		if err == nil && s.method == rowLock {
			g.Since, err = s.lockRow(ctx, r.Key, wait)
		}
		if err == nil {
			g.First, g.Last = s.tokens.first, s.tokens.last
			return g, nil
		}
		if !wait || !errors.Is(err, fencelock.ErrHeld) {
			return g, err
		}
		r.Refused(0)
		if queued == nil {
			p, err := queueUp(ctx, s.c, s.db.t, number, r.Shared)
			if err != nil {
				return g, explain(err)
			}
			queued = &p
		}
		if err := queued.wait(ctx, s.c); err != nil {
			return g, err
		}
	}
}

const (
	lockNotAvailable = "55P03" // lock_timeout, or NOWAIT
	queryCanceled    = "57014"
)

// Ping implements session.Session.
func (s *lockSession) Ping(ctx context.Context) error {
	return s.do(ctx, func(ctx context.Context) error {
		err := s.c.Ping(ctx)
		if err == nil && s.method == rowLock && !s.hasRow() {
			err = errNoTransaction
		}
		return err
	})
}

// Unlock implements session.Session.
func (s *lockSession) Unlock(ctx context.Context, r lease.Request) error {
	return s.do(ctx, func(ctx context.Context) error {
		hadRow, hadLock := s.method != rowLock || s.hasRow(), false
		err := rollback(ctx, s.c)
		if err == nil {
			// The session may have the lock twice after a wait. The other reason is that somebody else changed the row at the
			// same time: then PostgreSQL evaluates the WHERE clause again, and so takes the lock a second time. The second
			// function releases everything that is left.
			unlock := "SELECT pg_advisory_unlock($1), pg_advisory_unlock_all()"
			if r.Shared {
				unlock = "SELECT pg_advisory_unlock_shared($1), pg_advisory_unlock_all()"
			}
			err = s.c.QueryRow(ctx, unlock, s.method.number(r.Key)).
				Scan(&hadLock, nil)
		}
		switch {
		case err == nil && hadRow && hadLock:
			s.mayHoldLock = false
			s.tokens.raiseBound(ctx, s.c, s.db.t)
			return nil
		case err == nil, ctx.Err() == nil && s.c.IsClosed():
			return &fencelock.LostError{Reason: fencelock.SessionGone, Cause: err}
		}
		return err
	})
}

// unlockAll releases everything that the session has: the lock, its ticket, and the transaction of a row lock.
func (s *lockSession) unlockAll(ctx context.Context) error {
	if err := rollback(ctx, s.c); err != nil {
		return err
	}
	_, err := s.c.Exec(ctx, "SELECT pg_advisory_unlock_all()")
	return err
}

// rollback ends the transaction, if there is one.
func rollback(ctx context.Context, c *pgx.Conn) error {
	if c.PgConn().TxStatus() == 'I' {
		return nil
	}
	_, err := c.Exec(ctx, "ROLLBACK")
	return err
}

// lockState is what the server shows of a lock.
type lockState struct {
	Held        bool
	Waiters     int
	Shared      int
	First, Last fencelock.Token // of the last block of tokens
	Holder      string
	OnStandby   bool
}

// readLocks asks over a connection. mode is the first argument of the statement, if any.
func readLocks(ctx context.Context, c *pgx.Conn, t *tables, m method, mode []any, keys ...string) ([]lockState, error) {
	ids, numbers := make([][]byte, len(keys)), make([]int64, len(keys))
	for i, key := range keys {
		ids[i], numbers[i] = keyArg(key), m.number(key)
	}
	rows, err := c.Query(ctx, t.sql("session_look.sql"), append(mode, ids, numbers)...)
	if err != nil {
		return nil, err
	}
	all, err := pgx.CollectRows(rows, pgx.RowToStructByPos[lockState])
	if err == nil && len(all) != len(keys) {
		err = fmt.Errorf("the server returned %d rows for %d names", len(all), len(keys))
	}
	if err == nil && all[0].OnStandby {
		err = errors.New(readOnlyAdvice) // a standby does not show the locks of its primary
	}
	return all, err
}

func (s *sessions) readLocks(ctx context.Context, keys ...string) (all []lockState, err error) {
	err = s.db.with(ctx, func(c *pgx.Conn, mode []any) error {
		all, err = readLocks(ctx, c, s.db.t, s.method, mode, keys...)
		return err
	})
	return all, err
}

// free implements lockDriver.
func (s *sessions) free(ctx context.Context, keys []string) (int, error) {
	all, err := s.readLocks(ctx, keys...)
	for i, one := range all {
		if err == nil && !one.Held {
			return i, nil
		}
	}
	return -1, err
}

// Status implements lease.Inspector.
func (s *sessions) Status(ctx context.Context, key string) (fencelock.Status, error) {
	all, err := s.readLocks(ctx, key)
	if err != nil {
		return fencelock.Status{}, err
	}
	one := all[0]
	status := fencelock.Status{Held: one.Held, Holder: one.Holder, Shared: one.Shared, Token: one.Last, Waiters: one.Waiters}
	if one.Held {
		status.Token, status.Since = one.First, time.UnixMicro(int64(one.First))
	}
	return status, nil
}

var errNoSession = errors.New("somebody holds the lock, but Break cannot find the session; " +
	"the holder may be a TxLock, another program, or a session that this role is not allowed to see: look for it in pg_locks")

// maxBreakTries is how often Break looks again for a holder that it cannot find. A session that got the lock a moment ago
// has no tokens yet, and Status shows those of the session before it.
const maxBreakTries = 100

// Break implements lease.Inspector: it ends the session, or all that share the lock, and waits until the server has done so.
func (s *sessions) Break(ctx context.Context, key string, first fencelock.Token) error {
	for found, left := false, maxBreakTries; ; left-- {
		status, err := s.Status(ctx, key)
		if err != nil || !status.Held || status.Token > first { // a later holder has the lock by now
			return err
		}
		if status.Token < first { // the row of the holder was deleted
			return errNoSession
		}
		var n int
		file := "session_break.sql"
		if status.Shared > 0 {
			file = "session_break_shared.sql"
		}
		_, err = s.db.row(ctx, s.db.t.sql(file), []any{keyArg(key), s.method.number(key), int64(first)}, &n)
		switch {
		case err != nil:
			return err
		case n == 0 && found:
			return nil
		case n == 0 && left == 0:
			return errNoSession
		}
		found = found || n > 0
		t := time.NewTimer(time.Millisecond)
		select {
		case <-t.C:
		case <-ctx.Done():
			t.Stop()
			return ctx.Err()
		}
	}
}
