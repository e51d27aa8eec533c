package pg

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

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
// [IdleTimeout]. What WithFence says about tx and Pgpool-II also holds here.
//
// The isolation level is the database's default. Above READ COMMITTED, a waiter has to start again
// after each commit of another holder, so it can starve on a busy name. If the lock protects all
// that fn reads, pass [Isolation] with pgx.ReadCommitted.
//
// # Waiting
//
// It waits until ctx ends, or as long as fencelock.Wait says. That time includes the round trips
// before fn, but not fn. The error matches fencelock.ErrHeld only if the server has shown a holder,
// or a call on this pool has the lock. Pass Wait if you test for ErrHeld, because only then does
// the call ask. A silent server, a busy pool or a lock on the table fencelock_locks is no holder,
// and gives a timeout or another error.
//
// Wait(0) waits for no holder, but for up to 5 seconds for a connection and an answer.
//
// Two calls for a name take a connection, and the others wait in the process. With Wait, the first
// tries take up to two more. No order is promised: a waiter loses its place in the server's queue
// after 50 seconds, so it can starve if that queue is always longer.
//
// Do not nest calls for the same name. Inside fencelock.WithLock for that name, on any Locker and
// with any Prefix, it fails at once if the name is taken, and not with ErrHeld.
//
// # Other locks
//
// It excludes [TxLock] and [NewAdvisory]. Like theirs, its lock belongs to the whole database: only
// fencelock.Prefix separates tenants. To lock a second name that nobody leases, call TxLock in fn.
//
// As a safety net, it also excludes a lease of [NewLease] on name, and after its commit WithFence
// refuses the earlier holders of such a lease. [The net has limits], so do not design for it.
//
// The options are [Isolation], [IdleTimeout], [Schema], [TablePrefix], fencelock.Prefix and
// fencelock.Wait.
//
// [The net has limits]: https://github.com/fencelock/fencelock/blob/main/docs/sql.md#if-two-ways-meet
func WithTxLock(ctx context.Context, pool *pgxpool.Pool, name string, fn func(tx pgx.Tx) error, opts ...fencelock.Option) error {
	call, err := pgstore.NewTxLockCall("pg.WithTxLock", name, opts, isolationKey)
	if err != nil {
		return err
	}
	run, err := newRunner(pool, fn, call.Tx.Options)
	if err != nil {
		return fmt.Errorf("fencelock: pg.WithTxLock: %w", err)
	}
	call.OpenDB = func(t *pgstore.Tables) *pgstore.DB { return newDatabase(pool, t).DB }
	return pgstore.WithTxLock(ctx, call, pool, int(pool.Stat().MaxConns()), run)
}
