package pgsql

import (
	"context"
	"database/sql"
	"fmt"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/option"
	"github.com/fencelock/fencelock/internal/pgstore"
	"github.com/fencelock/fencelock/internal/sqlkit"
)

// ErrCommitUnknown means that [WithFence] or [WithTxLock] has sent COMMIT and does not know the
// outcome, because the connection or ctx has ended. The transaction may have been committed, or
// still may be. So look for its writes only inside the next WithFence or WithTxLock, which waits
// for it; see [docs/patterns.md#do-it-once]. Packages pg and mysql use the same value.
//
// [docs/patterns.md#do-it-once]: https://github.com/fencelock/fencelock/blob/main/docs/patterns.md#do-it-once
var ErrCommitUnknown = sqlkit.ErrCommitUnknown

// WithFence runs fn in a transaction, unless the fence has admitted a later holder of the lock.
// Call it inside [fencelock.WithLock], whose lock may be on any backend:
//
//	err := pgsql.WithFence(ctx, db, name, token, func(tx *sql.Tx) error {
//		return addToInvoice(ctx, tx, id, amount)
//	})
//
// It has the same rules, errors and options as [github.com/fencelock/fencelock/pg.WithFence], but
// takes this package's [Isolation]. Above all:
//
//   - Use it for every transaction of the job, even one that only reads.
//   - Inside fn, use only tx, and do not nest calls; see [WithFences]. Savepoints are fine.
//   - An error of fn, such as sql.ErrNoRows, shuts the earlier holders out, too, so the job may act
//     on it. That does not hold after a panic, or after ctx has ended.
//   - After [fencelock.ErrStale], fn was not called. After [ErrCommitUnknown], the transaction may
//     have been committed.
//
// The package comment has the limits.
func WithFence(
	ctx context.Context, db *sql.DB, name string, token fencelock.Token, fn func(tx *sql.Tx) error, opts ...fencelock.Option,
) error {
	return withFences(ctx, "pgsql.WithFence", db, []string{name}, []fencelock.Token{token}, fn, opts)
}

// WithFences is [WithFence] for a transaction under several locks, such as the two accounts of a
// transfer. tokens[i] belongs to names[i], as fencelock.WithLocks passes them. The locks may also
// come from nested calls of fencelock.WithLock. List every name whose data fn reads or writes.
//
// It admits all tokens before it calls fn, in one transaction, and the options apply to all. If a
// token is stale, none is admitted, and the fencelock.StaleError has the first such name in byte
// order. With [Strict], a commit uses up the token of every name.
//
// Give the names in any order, but each only once. It admits them in byte order, as slices.Sort
// does, so code that calls [Fence.Admit] in another order can deadlock with it. It neither changes
// nor keeps the two slices. Each further name costs one round trip.
func WithFences(
	ctx context.Context, db *sql.DB, names []string, tokens []fencelock.Token, fn func(tx *sql.Tx) error, opts ...fencelock.Option,
) error {
	return withFences(ctx, "pgsql.WithFences", db, names, tokens, fn, opts)
}

func withFences(
	ctx context.Context, function string, db *sql.DB, names []string, tokens []fencelock.Token, fn func(*sql.Tx) error, opts []fencelock.Option,
) error {
	call, err := pgstore.NewFenceCall(function, names, tokens, opts, isolationKey)
	if err != nil {
		return err
	}
	run, err := newRunner(db, fn, call.Tx.Options)
	if err != nil {
		return fmt.Errorf("fencelock: %s: %w", function, err)
	}
	return pgstore.WithFences(ctx, call, db, db.Stats().MaxOpenConnections, run)
}

const isolationKey option.Of[sql.IsolationLevel] = "pgsql.Isolation"

// Isolation is the isolation level of [WithFence] or [WithTxLock]. The default is that of the
// database, usually READ COMMITTED. Under a stricter level, WithFence fails with SQLSTATE 40001 if
// it had to wait for the commit of the previous holder. Then call it again. WithTxLock starts again
// by itself after each such commit, so it can starve on a busy name. If the lock protects all that
// your function reads, pass sql.LevelReadCommitted.
func Isolation(level sql.IsolationLevel) fencelock.Option {
	return func(s *option.Set) { s.Put(isolationKey, level) }
}

// Strict lets each token commit one transaction of [WithFence] only. A second one is refused with
// fencelock.ErrStale. So a call that is repeated after [ErrCommitUnknown] cannot write twice.
func Strict() fencelock.Option { return pgstore.Strict() }

// IdleTimeout is how long the transaction of [WithFence] or [WithTxLock] may wait for its next
// statement before the server ends it. This bounds how long a frozen holder delays the next one.
// The default is 10 seconds, and the maximum is 24 days. Zero leaves the server's own settings in
// force. It works like pg.IdleTimeout, whose documentation has the limits.
func IdleTimeout(d time.Duration) fencelock.Option { return pgstore.IdleTimeout(d) }
