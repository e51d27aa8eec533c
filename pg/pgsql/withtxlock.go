package pgsql

import (
	"context"
	"database/sql"
	"fmt"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/pgstore"
)

// WithTxLock runs fn in a transaction that has the lock on name. It commits if fn returns nil, and
// rolls back after an error or a panic. The lock ends with the transaction and cannot be lost before
// that, so you need neither a Locker nor a fence, only the tables of [Migrate].
//
// Use it if every job on the data is one transaction. Otherwise use fencelock.WithLock and
// [WithFence] for all of those jobs.
//
// It calls fn at most once, and returns its error. fn must write through tx, and must not commit it
// or roll it back. Nothing has been committed after an error, unless it matches [ErrCommitUnknown]
// or fn has committed tx itself. The server ends a transaction that is idle for 10 seconds; see
// [IdleTimeout].
//
// If ctx ends while fn runs, database/sql rolls back and frees the lock without waiting for fn.
// Later statements on tx fail, but nothing protects what fn does outside the transaction.
//
// The isolation level is the database's default. Above READ COMMITTED, a waiter has to start again
// after each commit of another holder, so it can starve on a busy name. If the lock protects all
// that fn reads, pass [Isolation] with sql.LevelReadCommitted.
//
// It waits until ctx ends, or as long as fencelock.Wait says. With lib/pq, neither ends the wait
// for a server that does not answer at all. The server can also miss that driver's cancel request.
// A cancelled call then returns at its deadline, or after up to 50 seconds.
//
// It is the same lock as [github.com/fencelock/fencelock/pg.WithTxLock], whose sections on waiting
// and on other locks also hold here.
//
// The options are [Isolation], [IdleTimeout], [Schema], [TablePrefix], fencelock.Prefix and
// fencelock.Wait.
func WithTxLock(ctx context.Context, db *sql.DB, name string, fn func(tx *sql.Tx) error, opts ...fencelock.Option) error {
	call, err := pgstore.NewTxLockCall("pgsql.WithTxLock", name, opts, isolationKey)
	if err != nil {
		return err
	}
	run, err := newRunner(db, fn, call.Tx.Options)
	if err != nil {
		return fmt.Errorf("fencelock: pgsql.WithTxLock: %w", err)
	}
	call.OpenDB = func(t *pgstore.Tables) *pgstore.DB { return pgstore.NewDB(pool{db}, t) }
	return pgstore.WithTxLock(ctx, call, db, db.Stats().MaxOpenConnections, run)
}
