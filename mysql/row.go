package mysql

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/sqlkit"
)

// NewRow returns a Locker whose locks exclude [TxLock]. It does what NewAdvisory does, under other names. In addition, it
// locks a row of the table fencelock_rows with SELECT … FOR UPDATE, in a transaction that stays open until the lock is
// released.
//
// Everything that NewAdvisory says about connections, MinHold and the TTL applies here, too. Each Acquire also needs one more
// connection of db for a moment, because the new fencing token must be committed while the transaction stays open.
func NewRow(db *sql.DB, opts ...fencelock.Option) (*Locker, error) {
	return open("NewRow", db, append(opts[:len(opts):len(opts)], fixTTL), func(s settings) lockDriver {
		return newSessions(s, rowMethod{}, freeRow)
	})
}

const (
	lockSQL = `SELECT 1 FROM $rows WHERE lock_key = $key FOR UPDATE`

	keysSQL = `SELECT LOWER(HEX(lock_key)) FROM $rows WHERE lock_key IN ($keys)`
)

// rowMethod takes a lock with GET_LOCK first, and then the row. Sessions of NewRow wait for each other at the GET_LOCK,
// where the server serves them in order and notices if one of them has died. So at most one of them waits for the row,
// which only a TxLock can hold for long.
type rowMethod struct{}

// lockName returns another name than that of NewAdvisory.
func (rowMethod) lockName(key string) string { return sqlkit.KeyOf("row of " + key).Hex() }

func (m rowMethod) lock(ctx context.Context, c *conn, r lease.Request, wait bool) error {
	if err := c.getLock(ctx, m.lockName(r.Key), r, wait); err != nil {
		return err
	}
	v := values{key: sqlkit.KeyOf(r.Key), name: r.Key}
	err := c.lockRow(ctx, v, " NOWAIT")
	if !wait && errors.Is(err, fencelock.ErrHeld) {
		err = c.lockRowAfterReaders(ctx, v)
	}
	if !errors.Is(err, fencelock.ErrHeld) {
		return err
	}
	if !wait {
		if releaseErr := c.releaseLock(ctx, m.lockName(r.Key)); releaseErr != nil {
			return releaseErr
		}
		return err
	}
	r.Refused(0)
	// Other statements must not wait for long, so this setting is changed for a moment.
	if err := c.setLockWait(ctx, shortWait); err != nil {
		return err
	}
	for errors.Is(err, fencelock.ErrHeld) {
		err = c.lockRow(ctx, v, "")
	}
	if err != nil {
		return err
	}
	return c.setLockWait(ctx, time.Second)
}

// lockRowAfterReaders is for a caller who does not want to wait for a holder, and has found the row locked. Somebody who only
// reads the row also locks it for a moment, see freeRow. We try again for about a second while there are only such readers.
func (c *conn) lockRowAfterReaders(ctx context.Context, v values) error {
	for pause := time.Millisecond; pause < time.Second; pause *= 2 {
		var key string
		switch err := c.row(ctx, c.text(unlockedSQL, values{keys: []sqlkit.Key{v.key}}), &key); {
		case errors.Is(err, sql.ErrNoRows): // it is not a reader
			return &fencelock.HeldError{}
		case err != nil:
			return err
		}
		if !sleep(ctx, pause) {
			return ctx.Err()
		}
		if err := c.lockRow(ctx, v, " NOWAIT"); !errors.Is(err, fencelock.ErrHeld) {
			return err
		}
	}
	return &fencelock.HeldError{}
}

func (c *conn) setLockWait(ctx context.Context, d time.Duration) error {
	_, err := c.exec(ctx, fmt.Sprintf("SET SESSION innodb_lock_wait_timeout = %.0f", d.Seconds()))
	return err
}

// lockRow begins a transaction and locks the row in it. If that fails, it ends the transaction.
func (c *conn) lockRow(ctx context.Context, v values, nowait string) error {
	for {
		if _, err := c.exec(ctx, "START TRANSACTION"); err != nil {
			return err
		}
		var one int
		err := c.row(ctx, c.text(lockSQL, v)+nowait, &one)
		if err == nil {
			return nil
		}
		if _, e := c.exec(ctx, "ROLLBACK"); e != nil {
			return e
		}
		switch n := number(err); {
		case errors.Is(err, sql.ErrNoRows): // it is a new name, or Prune has deleted the row
			if _, err := c.exec(ctx, c.text(rowSQL, v)); err != nil && !isRetryable(err) {
				return err
			}
		case n == errLockWait, n == errNoWait:
			return &fencelock.HeldError{}
		case !isRetryable(err) && !interrupted(err):
			return err
		}
		if !errors.Is(err, sql.ErrNoRows) && !sleep(ctx, time.Millisecond) {
			return ctx.Err()
		}
	}
}

// createTokens commits the tokens over another connection, because the rollback that releases the row would undo them. If
// the session ended before that, a later holder may have got lower tokens. So the session must still answer afterwards.
func (rowMethod) createTokens(ctx context.Context, c *conn, r lease.Request) (g lease.Grant, err error) {
	err = c.pingDuring(ctx, func() error {
		return withPool(ctx, c.pool.db, func(ctx context.Context) error {
			g, err = c.issueTokens(ctx, c.pool, c.tokenRequest(r))
			return err
		})
	})
	if err != nil {
		return g, err
	}
	g.Since = time.Now()
	return g, c.check(ctx)
}

// pingDuring calls f, which uses other connections, perhaps for longer than the TTL. Without the pings, the server would end
// the session in the meantime.
func (c *conn) pingDuring(ctx context.Context, f func() error) error {
	done := make(chan struct{})
	var pings sync.WaitGroup
	pings.Go(func() {
		for {
			select {
			case <-time.After(c.ttl / 4):
				c.checkBroken(c.db.PingContext(ctx))
			case <-done:
				return
			}
		}
	})
	err := f()
	close(done)
	pings.Wait()
	return err
}

func (m rowMethod) unlock(ctx context.Context, c *conn, r lease.Request) error {
	if _, err := c.exec(ctx, "ROLLBACK"); err != nil {
		return err
	}
	return c.releaseLock(ctx, m.lockName(r.Key))
}

// freeRow asks which rows exist, and which of them can be locked now. The second question locks them itself, but only while its
// statement runs, and others can ask the same at the same time. The first question is asked under REPEATABLE READ, because
// under SERIALIZABLE it could wait for a lock.
func freeRow(ctx context.Context, d *sessions, keys []sqlkit.Key) (int, error) {
	v := values{keys: keys}
	var exist []string
	err := sqlkit.Retry(ctx, isRetryable, func() error {
		tx, err := d.pool.db.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelRepeatableRead})
		if err != nil {
			return failure(ctx, err)
		}
		defer func() { _ = tx.Rollback() }()
		exist, err = column(ctx, tx, d.text(keysSQL, v))
		return err
	})
	if err != nil {
		return -1, err
	}
	unlocked, err := d.pool.column(ctx, d.text(unlockedSQL, v))
	return firstWithout(keys, without(exist, unlocked)), err
}
