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
// locks a row of the table fencelock_rows, in a transaction that stays open until the lock is
// released.
//
// Everything that NewAdvisory says about connections, MinHold, the TTL and Prefix applies here, too. Each Acquire also needs one more
// connection of db for a moment, because the new fencing token must be committed while the transaction stays open.
// If it has to log in for that on a link whose replies take a tenth of the TTL, it may never get a lock.
func NewRow(db *sql.DB, opts ...fencelock.Option) (*Locker, error) {
	return open("NewRow", db, append(opts[:len(opts):len(opts)], fixTTL), func(s settings) lockDriver {
		return newSessions(s, rowMethod{})
	})
}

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
	err := c.probeRow(ctx, v)
	if err == nil {
		_, err = c.lockRow(ctx, v)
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
	c.mayWait = shortWait
	err = c.awaitRowWithoutGap(ctx, v)
	c.mayWait = 0
	if err != nil {
		return explainWait(err)
	}
	return c.setLockWait(ctx, time.Second)
}

// awaitRowWithoutGap is awaitRow for a row that may vanish. If the first holder of a name rolls
// back, InnoDB gives its waiter a lock on the gap, which would block other new names until our
// release. So we commit a row that we have had to create, and lock it again.
func (c *conn) awaitRowWithoutGap(ctx context.Context, v values) error {
	res, err := c.awaitRow(ctx, v)
	if existed := res.value != 0; err != nil || existed {
		return err
	}
	if _, err = c.exec(ctx, commitSQL); err != nil {
		return err
	}
	_, err = c.awaitRow(ctx, v)
	return err
}

// awaitRow repeats lockRow, which waits on the server, until it has the row or ctx ends.
func (c *conn) awaitRow(ctx context.Context, v values) (result, error) {
	for {
		if res, err := c.lockRow(ctx, v); !errors.Is(err, fencelock.ErrHeld) {
			return res, err
		}
	}
}

// probeRow returns ErrHeld at once if a TxLock has the row. lockRow would wait for a second first,
// because an upsert has no NOWAIT. That wait still serves to outlast those who only read the row.
func (c *conn) probeRow(ctx context.Context, v values) error {
	return sqlkit.Retry(ctx, isRetryable, func() error {
		_, err := c.exec(ctx, c.text(probeRowSQL, v))
		return heldIfLocked(err)
	})
}

func heldIfLocked(err error) error {
	if n := number(err); n == errLockWait || n == errNoWait {
		return &fencelock.HeldError{}
	}
	return err
}

func (c *conn) setLockWait(ctx context.Context, d time.Duration) error {
	_, err := c.exec(ctx, fmt.Sprintf("SET SESSION innodb_lock_wait_timeout = %.0f", d.Seconds()))
	return err
}

// lockRow begins a transaction and locks the row in it. If that fails, it ends the transaction. The
// statement is a write, so a former primary refuses it, although the tokens would come from the new one.
func (c *conn) lockRow(ctx context.Context, v values) (res result, failure error) {
	again := func(err error) bool { return isRetryable(err) || interrupted(err) }
	failure = sqlkit.Retry(ctx, again, func() (err error) {
		if _, err = c.exec(ctx, "START TRANSACTION"); err != nil {
			return err
		}
		res, err = c.exec(ctx, c.text(lockSessionRowSQL, v))
		if err == nil || connectionBroken(err) {
			return err
		}
		if _, rollbackErr := c.exec(ctx, "ROLLBACK"); rollbackErr != nil {
			return rollbackErr
		}
		return heldIfLocked(err)
	})
	return res, failure
}

// createTokens commits the tokens over another connection, because the transaction of the session stays open. If
// the session ended before that, a later holder may have got lower tokens. So the session must still answer afterwards.
func (rowMethod) createTokens(ctx context.Context, c *conn, r lease.Request) (g lease.Grant, err error) {
	err = c.pingDuring(ctx, func() error {
		return c.withPool(ctx, func(ctx context.Context) error {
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
				c.checkBroken(c.answered(ctx, c.db.PingContext))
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

// unlock commits, because those who wait for a new row would deadlock if it disappeared.
func (m rowMethod) unlock(ctx context.Context, c *conn, r lease.Request) error {
	if _, err := c.exec(ctx, commitSQL); err != nil {
		return err
	}
	return c.releaseLock(ctx, m.lockName(r.Key))
}

// free also asks for the GET_LOCK, which a session of another database may have.
func (rowMethod) free(ctx context.Context, d *sessions, names []string) (int, error) {
	keys := keysOf(names)
	held, err := d.heldRows(ctx, d.pool, keys)
	if err != nil {
		return -1, err
	}
	isHeld := among(held)
	return d.firstFreeLock(ctx, names, func(i int) bool { return !isHeld(keys[i]) })
}

// heldRows returns those of the keys whose rows NewRow or TxLock has locked. It asks which rows exist,
// and which of them can be locked. The first question is asked under READ UNCOMMITTED, because the first
// holder of a name has not committed its row. The second one locks the rows itself, but only while its
// statement runs, and others can ask the same at the same time.
func (t tables) heldRows(ctx context.Context, p *pool, keys []sqlkit.Key) ([]sqlkit.Key, error) {
	var exist []sqlkit.Key
	err := p.transact(ctx, sql.LevelReadUncommitted, func(tx querier) (err error) {
		exist, err = queryKeys(ctx, tx, t.text(rowsSQL, values{keys: keys}))
		return err
	})
	if err != nil || len(exist) == 0 {
		return nil, err
	}
	unlocked, err := p.keys(ctx, t.text(unlockedRowsSQL, values{keys: exist}))
	return without(exist, unlocked), err
}
