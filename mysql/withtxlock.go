package mysql

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/option"
	"github.com/fencelock/fencelock/internal/sqlkit"
	"github.com/fencelock/fencelock/internal/sqllease"
)

// WithTxLock runs fn in a transaction that has the lock on name. It commits if fn returns nil, and
// rolls back after an error or a panic. The lock ends with the transaction and cannot be lost before
// that, so you need neither a Locker nor a fence, only the tables of [Migrate].
//
// Use it if every job on the data is one transaction. Otherwise use fencelock.WithLock and
// [WithFence] for all of those jobs.
//
// It calls fn at most once, and returns its error. fn must write through tx, and must not end the
// transaction, as DDL does. If the error matches [ErrCommitUnknown] or [ErrTxEnded], something may
// have been committed; WithFence has the details. The server ends a transaction that is idle for
// 10 seconds; see [IdleTimeout].
//
// The default of [Isolation] is READ COMMITTED. Under REPEATABLE READ, a function that reads and
// then locks a second name with [TxLock] would not see what the last holder of that name has
// committed, and would overwrite it.
//
// # Waiting
//
// It waits until ctx ends, or as long as fencelock.Wait says. Wait does not limit fn. The error
// matches fencelock.ErrHeld only if the server has shown a holder, or a call on this pool has the
// lock. A silent server, a busy pool or a locked table gives another error or a timeout. Wait(0)
// waits for up to 5 seconds for a connection and an answer. It waits for a holder only if both
// create the row of a new name at the same moment, and then for about a second.
//
// Two calls for a name take a connection, and the others wait in the process, in no promised order.
// With Wait, the first tries take up to two more. Without it, one more call takes a connection for
// every 10 seconds that a holder keeps them waiting, until innodb_lock_wait_timeout has passed.
// A cancelled call returns at once. But the server would not notice a closed connection, so the
// call's statement keeps its place among the two until the server answers, or for a minute.
//
// Do not nest calls for the same name. Inside fencelock.WithLock for that name, it fails at once if
// the name is taken, and not with ErrHeld.
//
// # Other locks
//
// It excludes TxLock and [NewRow]. Like TxLock, it does not span the nodes of a Galera cluster. To
// lock a second name that nobody leases, call TxLock in fn.
//
// As a safety net, it also excludes a lease of [NewLease] on name, and after its commit WithFence
// refuses the earlier holders of such a lease. [The net has limits], so do not design for it.
//
// The options are [Isolation], [IdleTimeout], [TablePrefix], fencelock.Prefix and fencelock.Wait.
//
// [The net has limits]: https://github.com/fencelock/fencelock/blob/main/docs/sql.md#if-two-ways-meet
func WithTxLock(ctx context.Context, db *sql.DB, name string, fn func(tx *sql.Tx) error, opts ...fencelock.Option) error {
	name = strings.Clone(name) // a statement may outlive the call
	g, err := newGuardedTx("WithTxLock", db, name, fn, opts, option.ForTxLock)
	if err != nil {
		return err
	}
	g.level = cmp.Or(g.level, sql.LevelReadCommitted)
	key := g.options.Prefix + name
	queue := sync.OnceValue(func() *sqllease.Driver {
		return sqllease.New(leaseTable{&leases{tables: g.tables, pool: newPool(db), textOnly: true}}, nil, g.options)
	})
	return sqlkit.TxLockCall{
		Function: "mysql.WithTxLock", Name: name, Options: g.options,
		Turns: sqlkit.NewTxTurns(db, db.Stats().MaxOpenConnections, g.tables.locks, key),
		Attempt: func(ctx context.Context, a sqlkit.TxAttempt) error {
			step := newLockStep(g, key, a)
			return step.runOnPrimary(ctx, step)
		},
		Queue: func(ctx context.Context) (bool, error) { return queue().QueueTx(ctx, key) },
	}.Run(ctx)
}

// lockStep is the first step of WithTxLock. It takes the lock of TxLock, and refuses a name that
// has a lease. The row of the counter stays locked, so no lease can begin.
type lockStep struct {
	guardedTx
	values  values
	attempt sqlkit.TxAttempt
	limits  []setting // the settings that are for this step alone, and not for the user's function
}

// newLockStep limits the waits in the server only if the call needs an answer in time, because it
// costs a round trip to lift the limits again.
func newLockStep(g guardedTx, key string, a sqlkit.TxAttempt) lockStep {
	s := lockStep{guardedTx: g, attempt: a}
	s.values = values{key: sqlkit.KeyOf(key), name: key, queueID: sqllease.TxQueueID, n: 1}
	if a.Try || g.options.Given(option.Wait) {
		seconds := int64(math.Ceil(a.Limit.Seconds()))
		s.limits = []setting{{name: "innodb_lock_wait_timeout", value: seconds}, {name: "lock_wait_timeout", value: seconds}}
		s.settings = slices.Concat(s.settings, s.limits)
	}
	return s
}

// abandonedLimit ends a statement for which nobody waits any more. It is above the default of
// innodb_lock_wait_timeout, so it is meant for a server that has gone silent.
const abandonedLimit = time.Minute

// enter does not cancel its statement when ctx ends. The driver would only close its socket, the
// session would go on waiting, and such sessions would soon fill max_connections. So the statement
// keeps the turn until it ends, and the rollback follows it in the background.
func (s lockStep) enter(ctx context.Context, tx inTx) error {
	running, stop := context.WithCancel(context.WithoutCancel(ctx))
	result := make(chan error, 1)
	go func() {
		defer stop()
		result <- s.lock(running, tx)
	}()
	select {
	case err := <-result:
		return s.classify(err)
	case <-ctx.Done():
		limit := time.AfterFunc(abandonedLimit, stop)
		context.AfterFunc(running, func() { limit.Stop() })
		s.attempt.Turn.KeepUntil(running.Done())
		return s.wrap(ctx.Err())
	}
}

func (s lockStep) entered() error { return s.attempt.Locked() }

func (s lockStep) lock(ctx context.Context, tx inTx) error {
	if err := s.lockRow(ctx, tx); err != nil {
		return err
	}
	res, err := s.exec(ctx, tx, lockCounterSQL)
	if err != nil {
		return err
	}
	if res.value == 0 {
		if err = s.shutOutLockers(ctx, tx); err != nil {
			return err
		}
	}
	if len(s.limits) > 0 {
		_, err = tx.exec(ctx, restoreSQL(s.limits))
	}
	return err
}

// lockRow locks the row that TxLock locks.
//
// An upsert has no NOWAIT, so a try commits the row of a new name before it locks it. Otherwise the
// other tries that have found no row would wait for the user's function. The commit also frees the
// gap that tryRow has locked under REPEATABLE READ.
func (s lockStep) lockRow(ctx context.Context, tx inTx) error {
	if !s.attempt.Try {
		_, err := s.exec(ctx, tx, lockRowSQL)
		return err
	}
	if err := s.tryRow(ctx, tx); !errors.Is(err, sql.ErrNoRows) {
		return err
	}
	if _, err := s.exec(ctx, tx, lockRowSQL); number(err) == errLockWait {
		return &sqlkit.Refusal{Obstacle: sqlkit.Conflict, Cause: err} // the next try shows who was faster
	} else if err != nil {
		return err
	}
	if _, err := s.exec(ctx, tx, chainSQL); err != nil {
		return err
	}
	if err := s.tryRow(ctx, tx); !errors.Is(err, sql.ErrNoRows) {
		return err
	}
	return &sqlkit.Refusal{Obstacle: sqlkit.Conflict} // Prune has deleted the row
}

// tryRow returns sql.ErrNoRows if the name has no row.
func (s lockStep) tryRow(ctx context.Context, tx inTx) error {
	if _, err := s.exec(ctx, tx, openTablesSQL); err != nil {
		return err
	}
	err := tx.row(ctx, s.tables.text(tryRowSQL, s.values), new(int))
	if n := number(err); n == errNoWait || n == errLockWait {
		return &sqlkit.Refusal{Obstacle: sqlkit.Locked}
	}
	return err
}

// shutOutLockers refuses a live lease. A lock that has ended may still have a holder who does not
// know it, so we admit a token that is above that holder's whole block.
func (s lockStep) shutOutLockers(ctx context.Context, tx inTx) error {
	var leased bool
	if err := tx.row(ctx, s.tables.text(isLeasedSQL, s.values), &leased); err != nil {
		return err
	}
	if leased {
		return &sqlkit.Refusal{Obstacle: sqlkit.Leased}
	}
	grant, err := s.tables.issueTokens(ctx, tx, s.values)
	if err != nil {
		return err
	}
	s.values.token = grant.Last
	fence := Fence{tx: tx, tables: s.tables, unread: true}
	return fence.admit(ctx, s.name, s.values)
}

func (s lockStep) exec(ctx context.Context, tx inTx, text statement) (result, error) {
	return tx.exec(ctx, s.tables.text(text, s.values))
}

// classify names the call in an error of lock, and marks one after which the call may go on.
func (s lockStep) classify(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.As(err, new(*sqlkit.Refusal)):
	case number(err) == errLockWait || interrupted(err):
		err = &sqlkit.Refusal{Obstacle: sqlkit.Blocked, Cause: err}
	case isRetryable(err):
		err = &sqlkit.Refusal{Obstacle: sqlkit.Conflict, Cause: err}
	case number(err) == errBinlogFormat:
		err = fmt.Errorf("%w; for REPEATABLE READ, pass mysql.Isolation(sql.LevelRepeatableRead), "+
			"and read nothing before the last lock", err)
	}
	return s.wrap(err)
}
