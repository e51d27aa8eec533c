package pgstore

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/option"
	"github.com/fencelock/fencelock/internal/sqlkit"
)

// waitForTxLock and tryTxLock return whether the transaction has the advisory lock $1, and whether
// the server is CockroachDB.
const (
	waitForTxLock = `SELECT pg_advisory_xact_lock($1::bigint) IS NOT NULL, version() LIKE 'CockroachDB%'`
	tryTxLock     = `SELECT pg_try_advisory_xact_lock($1::bigint), version() LIKE 'CockroachDB%'`
)

// raiseCounterInTx leaves the caller's synchronous_commit alone. It returns the token, whether the
// transaction is without a savepoint, whether it may miss what an earlier holder has written,
// whether the name has a lease, whether a Locker has ever had it, and whether [outdateTokens] has
// written its row.
//
// Under REPEATABLE READ and SERIALIZABLE, the snapshot is older than the lock. A TxLock that has
// committed since then has changed this row in the same commit as its data, so the statement fails
// with 40001. A session lock changes the row before its holder writes, so the snapshot may show the
// grant and not the data.
//
// $1 key, $2 label
const raiseCounterInTx Statement = `
WITH counter AS (INSERT INTO fencelock_locks AS l (key, name, token)
VALUES ($1::bytea, $2::text, greatest(` + Clock + `, ` + EpochStart + `))
ON CONFLICT (key) DO UPDATE SET token = greatest(l.token + 1, EXCLUDED.token)
RETURNING token, xmin = pg_current_xact_id()::xid,
	` + mayMissWrites + `, ` + hasLease + `, ` + hadLocker + ` AS had_locker
), fence AS (` + outdateTokens + `
RETURNING true
)
SELECT *, (TABLE fence) IS NOT NULL FROM counter`

const hasLease Statement = `owner IS NOT NULL AND expires_at > clock_timestamp()`

const mayMissWrites Statement = `session IS NOT NULL AND current_setting('transaction_isolation') NOT LIKE 'read%'`

var errIsolation = errors.New("session locks have used this name, so its lock needs the isolation level READ COMMITTED; " +
	"otherwise the transaction may not see what their holders have committed; " +
	"begin it with pgx.ReadCommitted or sql.LevelReadCommitted, which WithTxLock takes in the option Isolation")

// TxLock is pg.TxLock. tx must not prepare statements: there may be a pooler. function is the name
// of the caller for errors, such as "pg.TxLock", and set has the options Prefix and Wait.
func TxLock(ctx context.Context, function string, tx Querier, tables *Tables, set option.Set, name string) (int64, error) {
	if set.Given(option.Wait) && set.Wait > 0 {
		return 0, fmt.Errorf("fencelock: %s: option Wait(%v) is not allowed here, only Wait(0); to limit the wait, give ctx a deadline", function, set.Wait)
	}
	if err := lease.CheckName(name); err != nil {
		return 0, err
	}
	if err := sqlkit.RefuseInsideWithLock(ctx, name); err != nil {
		return 0, fmt.Errorf("fencelock: %s %q: %w", function, name, err)
	}
	token, err := txLock(ctx, Fence{Tx: tx, Tables: tables, Prefix: set.Prefix}, name, !set.Given(option.Wait))
	if errors.Is(err, fencelock.ErrHeld) {
		return 0, &fencelock.HeldError{Name: strings.Clone(name)}
	}
	if err != nil {
		return 0, fmt.Errorf("fencelock: lock %q in a transaction: %w", name, Explain(err))
	}
	return token, nil
}

// txLock takes the advisory lock before it raises the counter, so that the tokens rise in the order
// of the holders.
//
// One statement for both would save a round trip, but a waiter would hold a lock on the table.
// Behind a long session lock, a VACUUM FULL would then wait for it, and block all other names.
func txLock(ctx context.Context, fence Fence, name string, wait bool) (token int64, err error) {
	tx, key := fence.Tx, fence.Prefix+name
	lock := tryTxLock
	if wait {
		lock = waitForTxLock
	}
	var locked, cockroach, top, oldData, leased, formerLocker, outdated bool
	switch err = QueryRow(ctx, tx, lock, []any{sqlkit.KeyOf(key).Int64()}, &locked, &cockroach); {
	case err != nil:
		return 0, err
	case cockroach:
		return 0, ErrCockroachDB
	case !locked:
		return 0, fencelock.ErrHeld
	}
	err = QueryRow(ctx, tx, fence.Tables.SQL(raiseCounterInTx), []any{Key(key), sqlkit.Label(key)},
		&token, &top, &oldData, &leased, &formerLocker, &outdated)
	switch {
	case err != nil:
		return 0, err
	case !top:
		return 0, errNested // the lock, too, would end with the savepoint
	case oldData:
		return 0, errIsolation
	case leased:
		return 0, sqlkit.ErrLeased
	case formerLocker: // its holder may not know yet that the lock has ended
		if _, err = fence.admit(ctx, name, fencelock.Token(token)); err != nil {
			return 0, err
		}
	case !outdated:
		return 0, errNotOutdated
	}
	return token, nil
}
