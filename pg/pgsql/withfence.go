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

// WithFence runs fn in a transaction, unless the fence has admitted a later holder of the lock. It
// begins the transaction, admits token for name, calls fn and commits. If fn returns an error or
// panics, it rolls back. Call it inside fencelock.WithLock, whose lock may be on any backend.
//
// A commit does not prove that the lock is still held. The fence does not know the lock, so a
// holder that has lost it can commit until a later holder is admitted.
//
// If a later holder has been admitted, fn is not called and the error matches fencelock.ErrStale. An
// error of fn is returned as it is, or wrapped if it comes from the [IdleTimeout]. Nothing has been
// committed after an error, unless it matches [ErrCommitUnknown] or fn has committed tx itself.
// WithFence never calls fn twice, not even after SQLSTATE 40001.
//
// If fn returns an error, the rollback also undoes the admission, and the previous holder can still
// write. So if you act on the absence of a row, note it in a variable and return nil, not sql.ErrNoRows.
//
// fn must write through tx, and must not commit it or roll it back; WithFence reports that as an
// error. Savepoints are fine. Pgpool-II needs a setting to keep all reads of fn on the primary; see
// [docs/postgres.md].
//
// The next holder has to wait for this transaction. So that a frozen process does not block it for
// good, the server ends the transaction if it is idle for 10 seconds; see [IdleTimeout].
//
// A nested call is a second transaction, which commits by itself, so use [WithFences] for several
// names.
//
// The transactions of one name run one at a time, so do not nest calls for the same name. Of the
// concurrent calls with one name and token, two take a connection and the others wait in the
// process. Whenever none has ended for 10 seconds, one more takes a connection. So the Locker still
// needs a pool of its own if a transaction takes that long, if the pool has only two connections,
// or if you fence many names, or the tables of many tenants, at once.
//
// Calls with one name and token for different tenants can take about half of the pool, or any
// number of connections if the pool has no limit. To give each tenant two connections of its own
// instead, pass the tenant's [Schema].
//
// The options are [Isolation], [Strict], [IdleTimeout], [Schema], [TablePrefix] and fencelock.Prefix.
//
// [docs/postgres.md]: https://github.com/fencelock/fencelock/blob/main/docs/postgres.md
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

const isolationKey option.Key = "pgsql.Isolation"

// Isolation is the isolation level of [WithFence] or [WithTxLock]. The default is that of the
// database, usually READ COMMITTED. Under a stricter level, WithFence fails with SQLSTATE 40001 if
// it had to wait for the commit of the previous holder. Then call it again. WithTxLock starts again
// by itself.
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
