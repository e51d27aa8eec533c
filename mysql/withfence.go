package mysql

import (
	"context"
	"database/sql"
	"errors"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/option"
	"github.com/fencelock/fencelock/internal/sqlkit"
)

// ErrCommitUnknown means that [WithFence] or [WithTxLock] has sent its COMMIT, but got no clear
// answer. The transaction may have been committed or not: read the data before you repeat the work.
var ErrCommitUnknown = sqlkit.ErrCommitUnknown

// ErrTxEnded means that the transaction of [WithFence] or [WithTxLock] had ended before its
// function returned. DDL, LOCK TABLES and COMMIT do that, and commit what was written before them.
// A deadlock whose error the function has ignored does it, too, and rolls that back.
var ErrTxEnded = errors.New("fencelock: the transaction ended before the function returned, and what it wrote " +
	"until then may be committed; run no DDL, LOCK TABLES or COMMIT in it, and return the error of a deadlock")

const (
	isolationKey option.Key = "mysql.Isolation"
	strictKey    option.Key = "mysql.Strict"
	idleKey      option.Key = "mysql.IdleTimeout"
)

// Isolation sets the isolation level of [WithFence] or [WithTxLock]. The default of WithFence is
// that of the connection, and that of WithTxLock is READ COMMITTED.
func Isolation(level sql.IsolationLevel) fencelock.Option {
	return func(s *option.Set) { s.Put(isolationKey, level) }
}

// Strict makes [WithFence] use a strict fence, so that each token can commit only once. See
// [Fence.Strict].
func Strict() fencelock.Option {
	return func(s *option.Set) { s.Put(strictKey, true) }
}

// IdleTimeout sets how long the transaction of [WithFence] or [WithTxLock] may pause between two
// statements. Then the server closes its connection and rolls it back, so that a stopped process
// does not block the next holder. The default is 10 s. The server counts whole seconds, rounded up,
// and at most 365 days. With 0, the settings of the connection apply.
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
// A nested call is a second transaction, which commits by itself. So under fencelock.WithLocks,
// make one call for the first name. In fn, admit every other name with [NewFence], in byte order
// and before you read. NewFence inherits no option, so give it the same fencelock.Prefix and
// tables. With three names or more, pass [Isolation] with sql.LevelReadCommitted, or Admit can fail
// with [ErrReadBefore].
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
	g, err := newGuardedTx("WithFence", db, name, fn, opts, option.ForNames, strictKey)
	if err != nil {
		return err
	}
	if err = option.CheckName(name); err != nil {
		return err
	}
	if err = sqlkit.CheckToken(name, t); err != nil {
		return err
	}
	turn, err := sqlkit.AwaitTurn(ctx, db, db.Stats().MaxOpenConnections, g.tables.fences, g.options.Prefix+name, t)
	if err != nil {
		return g.wrap(err)
	}
	defer turn.Leave()
	return g.runOnPrimary(ctx, admitStep{g, name, t, turn})
}

// admitStep is the first step of WithFence: it admits the token.
type admitStep struct {
	guardedTx
	name  string
	token fencelock.Token
	turn  *sqlkit.Turn
}

func (g admitStep) enter(ctx context.Context, tx inTx) error {
	fence := Fence{tx: tx, tables: g.tables, prefix: g.options.Prefix, unread: true}
	fence.strict, _ = g.options.Own(strictKey).(bool)
	return fence.Admit(ctx, g.name, g.token)
}

func (g admitStep) entered() error {
	g.turn.Admitted()
	return nil
}
