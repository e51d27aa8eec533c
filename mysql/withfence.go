package mysql

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/option"
	"github.com/fencelock/fencelock/internal/sqlkit"
)

// ErrCommitUnknown means that [WithFence] has sent its COMMIT, but got no clear answer. The
// transaction may have been committed or not: read the data before you repeat the work.
var ErrCommitUnknown = sqlkit.ErrCommitUnknown

// ErrTxEnded means that the transaction of [WithFence] had ended before its function returned. DDL,
// LOCK TABLES and COMMIT do that, and commit what was written before them. A deadlock whose error the
// function has ignored does it, too, and rolls that back.
var ErrTxEnded = errors.New("fencelock: the transaction ended before the function returned, and what it wrote " +
	"until then may be committed; run no DDL, LOCK TABLES or COMMIT in it, and return the error of a deadlock")

const (
	isolationKey option.Key = "mysql.Isolation"
	strictKey    option.Key = "mysql.Strict"
	idleKey      option.Key = "mysql.IdleTimeout"
)

// Isolation sets the isolation level of [WithFence]. The default is that of the connection.
func Isolation(level sql.IsolationLevel) fencelock.Option {
	return func(s *option.Set) { s.Put(isolationKey, level) }
}

// Strict makes [WithFence] use a strict fence, so that each token can commit only once. See
// [Fence.Strict].
func Strict() fencelock.Option {
	return func(s *option.Set) { s.Put(strictKey, true) }
}

// IdleTimeout sets how long the transaction of [WithFence] may pause between two statements. Then the
// server closes its connection and rolls it back, so that a stopped process does not block the next
// holder. The default is 10 s. The server counts whole seconds, rounded up, and at most 365 days. With
// 0, the settings of the connection apply.
func IdleTimeout(d time.Duration) fencelock.Option {
	return func(s *option.Set) { s.Put(idleKey, d) }
}

// WithFence calls fn in a transaction that a [Fence] has admitted t to. It commits if fn returns nil,
// and rolls back after an error or a panic, or when ctx ends. Call it while you hold the lock:
//
//	err := fencelock.WithLock(ctx, locker, name, func(ctx context.Context, token fencelock.Token) error {
//		return mysql.WithFence(ctx, db, name, token, func(tx *sql.Tx) error { … })
//	})
//
// It calls fn at most once, and returns its error. If a later holder has been admitted, it does not
// call fn, and the error matches fencelock.ErrStale. If the error matches [ErrCommitUnknown] or
// [ErrTxEnded], something may have been committed. After any other error, nothing has, unless fn has
// ended the transaction and a deadlock, a broken connection or the end of ctx has hidden that.
//
// A commit does not prove that the lock is still held. The fence does not know the lock, so a
// holder that has lost it can commit until a later holder is admitted.
//
// The rollback after an error of fn also undoes the admission, so the former holder can still write.
// If fn looks a row up and you act on its absence, return nil for sql.ErrNoRows, or create the row in
// the same call.
//
// fn must not end the transaction, and DDL such as CREATE TABLE or TRUNCATE does. WithFence then
// returns ErrTxEnded. It rolls back what fn wrote after the last such statement, because the fence
// does not protect that.
//
// The transactions of one name run one at a time, so do not nest calls for the same name. Of the
// concurrent calls with one name and token, two take a connection and the others wait in the
// process. Whenever none has ended for 10 seconds, one more takes a connection. So the Locker still
// needs a pool of its own if a transaction takes that long, if the pool has only two connections,
// or if you fence many names, or the tables of many tenants, at once.
//
// Calls with one name and token for different tenants can take about half of the pool, or any
// number of connections if the pool has no limit. To give each tenant two connections of its own
// instead, name the tenant's database in [TablePrefix].
//
// The options fencelock.Prefix, [TablePrefix], [Isolation], [Strict] and [IdleTimeout] are allowed.
func WithFence(ctx context.Context, db *sql.DB, name string, t fencelock.Token, fn func(tx *sql.Tx) error, opts ...fencelock.Option) error {
	f, err := newFencedTx(db, name, t, fn, opts)
	if err != nil {
		return err
	}
	f.turn, err = sqlkit.AwaitTurn(ctx, db, db.Stats().MaxOpenConnections, f.fence.tables.fences, f.fence.prefix+name, t)
	if err != nil {
		return f.wrap(err)
	}
	defer f.turn.Leave()
	// A failover can leave the pool with connections to the old primary; see pool.onPrimary.
	for stale := db.Stats().OpenConnections; ; stale-- {
		called, runErr := f.runPastDeadlocks(ctx)
		if called || !isReadOnly(runErr) || stale <= 0 {
			return runErr
		}
	}
}

// fencedTx is one call of WithFence.
type fencedTx struct {
	db       *sql.DB
	fence    Fence // without a transaction
	name     string
	token    fencelock.Token
	fn       func(*sql.Tx) error
	level    sql.IsolationLevel
	settings []setting
	turn     *sqlkit.Turn
}

func newFencedTx(db *sql.DB, name string, t fencelock.Token, fn func(*sql.Tx) error, opts []fencelock.Option) (*fencedTx, error) {
	names, set, err := only("WithFence", opts, option.ForNames, isolationKey, strictKey, idleKey)
	if err == nil {
		err = lease.CheckName(name)
	}
	if err == nil {
		err = sqlkit.CheckToken(name, t)
	}
	if err != nil {
		return nil, err
	}
	f := &fencedTx{db: db, fence: Fence{tables: names, prefix: set.Prefix, unread: true}, name: name, token: t, fn: fn}
	f.level, _ = set.Own(isolationKey).(sql.IsolationLevel)
	f.fence.strict, _ = set.Own(strictKey).(bool)
	idle, given := set.Own(idleKey).(time.Duration)
	if !given {
		idle = sqlkit.DefaultIdleTimeout
	}
	// Without autocommit, the statements after an implicit commit begin a new transaction, which we
	// can roll back.
	f.settings = []setting{{name: "autocommit", value: 0}}
	if idle > 0 {
		f.settings = append(f.settings, idleSettings(min(idle, maxTimeout))...)
	}
	switch {
	case fn == nil:
		err = errors.New("the function is nil")
	case idle < 0:
		err = fmt.Errorf("option IdleTimeout(%v) is negative; give 0 to leave the timeout to the server", idle)
	case f.level < sql.LevelDefault || f.level > sql.LevelSerializable || f.level == sql.LevelWriteCommitted || f.level == sql.LevelSnapshot:
		err = fmt.Errorf("option Isolation(%v): MySQL and MariaDB do not have this level", f.level)
	default:
		err = checkPool(db)
	}
	if err != nil {
		return nil, fmt.Errorf("fencelock: mysql.WithFence: %w", err)
	}
	return f, nil
}

// The savepoint ends with the transaction. That is the only sign of an implicit commit that MySQL and
// MariaDB have in common.
const (
	markSQL   = "SAVEPOINT fencelock_fence"
	unmarkSQL = "RELEASE SAVEPOINT fencelock_fence"
)

// runPastDeadlocks repeats run after a deadlock in the admission, when fn has not been called. If
// the transaction that has inserted the row of a new name rolls back, its waiters deadlock.
func (f *fencedTx) runPastDeadlocks(ctx context.Context) (called bool, err error) {
	again := func(runErr error) bool { return !called && number(runErr) == errDeadlock }
	err = sqlkit.Retry(ctx, again, func() (runErr error) {
		called, runErr = f.run(ctx)
		return runErr
	})
	if again(err) && ctx.Err() != nil {
		return false, fmt.Errorf("%w: %w", err, ctx.Err())
	}
	return called, err
}

// run carries the transaction out on one connection, and reports whether it has called fn.
//
// Each of its statements keeps a promise, and the driver sends only one per round trip. The first SET
// bounds the wait of the next holder and keeps writes after DDL from committing. The savepoint and
// its release detect DDL. The last SET gives the pool its connection back as it was. It cannot come
// before the COMMIT, because a process may stop between the two.
func (f *fencedTx) run(ctx context.Context) (called bool, err error) {
	c, err := borrow(ctx, f.db, f.settings)
	if err != nil {
		return false, f.wrap(err)
	}
	tx, err := c.BeginTx(ctx, &sql.TxOptions{Isolation: f.level})
	if err != nil {
		discard(c.Conn)
		return false, f.wrap(failure(ctx, err))
	}
	committing := false
	defer func() {
		if !committing { // also after a panic
			_, _ = c.end(ctx, tx.Rollback, err)
		}
	}()
	fence := f.fence
	fence.tx = inTx{tx}
	if err = fence.Admit(ctx, f.name, f.token); err != nil {
		return false, err
	}
	if _, err = exec(ctx, tx, markSQL); err != nil {
		return false, f.wrap(err)
	}
	f.turn.Admitted()
	if err = f.checkOpen(ctx, tx, f.fn(tx)); err != nil {
		return true, err
	}
	committing = true
	answered, err := c.end(ctx, tx.Commit, nil)
	switch {
	case err == nil:
		return true, nil
	case answered && notCommitted(err):
		return true, f.wrap(failure(ctx, err))
	}
	return true, fmt.Errorf("%w for %q: %w", ErrCommitUnknown, f.name, err)
}

// checkOpen returns nil if the transaction can be committed after fn has returned fnErr.
func (f *fencedTx) checkOpen(ctx context.Context, tx *sql.Tx, fnErr error) error {
	// If the server has rolled back, the savepoint is gone without a commit. A timeout usually ends
	// only its statement, and that may be DDL, which commits before it waits.
	rolledBack := isRetryable(fnErr)
	if number(fnErr) == errLockWait {
		if err := row(ctx, tx, rollsBackOnTimeoutSQL, &rolledBack); err != nil {
			rolledBack = false
		}
	}
	if rolledBack {
		return fnErr
	}
	_, err := exec(ctx, tx, unmarkSQL)
	switch {
	case number(err) == errNoSavepoint || errors.Is(err, sql.ErrTxDone):
		return errors.Join(fnErr, ErrTxEnded)
	case ctx.Err() == nil && connectionBroken(err) && (fnErr == nil || saysConnectionEnded(fnErr)):
		return f.wrap(fmt.Errorf("the connection has ended; if the function pauses for long, raise the option IdleTimeout: %w",
			cmp.Or(fnErr, err)))
	case fnErr != nil || err == nil:
		return fnErr
	}
	return f.wrap(err)
}

func (f *fencedTx) wrap(err error) error {
	return fmt.Errorf("fencelock: fenced transaction for %q: %w", f.name, err)
}

// notCommitted reports whether an error of sql.Tx.Commit proves that the COMMIT was not sent, or that
// the server has refused it.
func notCommitted(err error) bool {
	for _, unsent := range []error{sql.ErrTxDone, driver.ErrBadConn, context.Canceled, context.DeadlineExceeded} {
		if err == unsent { //nolint:errorlint // a timeout of the network may wrap one of these
			return true
		}
	}
	return isRetryable(err) || isReadOnly(err)
}

// end calls the Commit or Rollback of a transaction whose outcome so far is cause, and gives the
// connection back. These methods do not obey ctx. If it ends first, they go on in the background, and
// answered is false.
func (c borrowed) end(ctx context.Context, finish func() error, cause error) (answered bool, err error) {
	outcome, done := make(chan error, 1), make(chan struct{})
	go func() {
		defer close(done)
		finishErr := finish()
		outcome <- finishErr
		if finishErr != nil { // to restore autocommit would commit a transaction that is still open
			discard(c.Conn)
		} else {
			c.giveBack(ctx, cause)
		}
	}()
	select {
	case <-done:
	case <-ctx.Done():
	}
	select {
	case err = <-outcome:
		return true, err
	default:
		return false, ctx.Err()
	}
}
