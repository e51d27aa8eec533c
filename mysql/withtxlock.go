package mysql

import (
	"cmp"
	"context"
	"database/sql"
	"strings"
	"sync"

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
// If ctx ends while fn runs, database/sql rolls back and frees the lock without waiting for fn.
// Later statements on tx fail, but nothing protects what fn does outside the transaction.
//
// The default of [Isolation] is READ COMMITTED. Under REPEATABLE READ, a function that reads and
// then locks a second name with [TxLock] would not see what the last holder of that name has
// committed, and would overwrite it.
//
// # Waiting
//
// It waits until ctx ends, or as long as fencelock.Wait says. That time includes the round trips
// before fn, but not fn. The error matches fencelock.ErrHeld only if the server has shown a holder,
// or a call on this pool has the lock. Pass Wait if you test for ErrHeld, because only then does
// the call ask. A silent server, a busy pool or a lock on the table fencelock_locks is no holder,
// and gives a timeout or another error.
//
// Wait(0) waits for up to 5 seconds for a connection and an answer. It waits for a holder only if
// both create the row of a new name at the same moment, and then for about a second.
//
// Two calls for a name take a connection, and the others wait in the process. With Wait, the first
// tries take up to two more. No order is promised: a waiter loses its place in the server's queue
// after innodb_lock_wait_timeout, so it can starve if that queue is always longer. Tenants that
// share a pool and a name also share the two connections, so put the tenant into the name.
//
// A cancelled call returns at once, but the server would not notice a closed connection. So the
// call keeps its connection until the server ends the wait. That is soon after the deadline of ctx
// or the end of Wait, and otherwise takes up to a minute.
//
// Do not nest calls for the same name. Inside fencelock.WithLock for that name, on any Locker and
// with any Prefix, it fails at once if the name is taken, and not with ErrHeld.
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
			step := newLockStep(ctx, g, key, a)
			return step.runOnPrimary(ctx, step)
		},
		Queue: func(ctx context.Context) (bool, error) { return queue().QueueTx(ctx, key) },
	}.Run(ctx)
}
