package mysql

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/fencelock/fencelock/internal/option"
	"github.com/fencelock/fencelock/internal/sqlkit"
	"github.com/fencelock/fencelock/internal/sqllease"
)

// lockStep is the first step of WithTxLock. It takes the lock of TxLock, and refuses a name that
// has a lease. The row of the counter stays locked, so no lease can begin.
type lockStep struct {
	guardedTx
	values  values
	attempt sqlkit.TxAttempt
	limits  []setting // the settings that are for this step alone, and not for the user's function
}

// newLockStep limits the waits in the server, which go on after the caller has left. The deadline
// of ctx is a limit that can stay in force, because it ends the user's function anyway. Any other
// costs a round trip to lift, so only a call that needs an answer in time gets one.
func newLockStep(ctx context.Context, g guardedTx, key string, a sqlkit.TxAttempt) lockStep {
	s := lockStep{guardedTx: g, attempt: a}
	s.values = values{key: sqlkit.KeyOf(key), name: key, queueID: sqllease.TxQueueID, n: 1}
	switch deadline, hasDeadline := ctx.Deadline(); {
	case a.Try || g.options.Given(option.Wait):
		s.limits = lockWaitSettings(a.Limit)
		s.settings = slices.Concat(s.settings, s.limits)
	case hasDeadline:
		s.settings = slices.Concat(s.settings, lockWaitSettings(time.Until(deadline)))
	}
	return s
}

// lockWaitSettings make the server end a wait for a row or a table after d at the latest.
func lockWaitSettings(d time.Duration) []setting {
	seconds := max(1, int64(math.Ceil(d.Seconds())))
	return []setting{
		{name: "innodb_lock_wait_timeout", value: seconds, atMost: true},
		{name: "lock_wait_timeout", value: seconds, atMost: true},
	}
}

// silenceMargin is how long after its limit we give up a statement for which nobody waits any more.
// The limit is rounded up to seconds, and MySQL looks for timeouts once a second.
const silenceMargin = 3 * time.Second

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
		limit := time.AfterFunc(s.attempt.Limit+silenceMargin, stop)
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
