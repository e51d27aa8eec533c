package pgstore

import (
	"context"
	"strconv"
	"sync"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/option"
	"github.com/fencelock/fencelock/internal/sqlkit"
	"github.com/fencelock/fencelock/internal/sqllease"
)

// limitAndLock sets the limits of [setLimits], and then asks for the advisory lock of TxLock. It
// returns whether it has the lock, and whether the server is CockroachDB. It reads no table, for
// the reason that [txLock] gives.
//
// $1 our lock_timeout, $2 the idle time or 0, both in milliseconds, $3 the lock, $4 whether to try
const limitAndLock Statement = `
SELECT
	concat(
		set_config('fencelock.lock_timeout', current_setting('lock_timeout'), true),
		set_config('lock_timeout', $1::text, true),
		CASE WHEN $2::text <> '0' THEN set_config('idle_in_transaction_session_timeout', $2, true) END,
		CASE WHEN $2::text <> '0' THEN set_config('tcp_user_timeout', $2, true) END),
	CASE WHEN $4::boolean THEN pg_try_advisory_xact_lock($3::bigint)
		ELSE pg_advisory_xact_lock($3::bigint) IS NOT NULL END,
	version() LIKE 'CockroachDB%'
FOR UPDATE`

// raiseIfLocked is [raiseCounterInTx] for a batch: without the advisory lock, it does nothing and
// returns no row. Otherwise it leaves the queue of the leases, and returns a [counterRow]. It
// restores lock_timeout, unless [upsert] follows and does that.
//
// $1 key, $2 label, $3 the lock
const raiseIfLocked Statement = `
INSERT INTO fencelock_locks AS l (key, name, token)
SELECT $1::bytea, $2::text, greatest(` + Clock + `, ` + EpochStart + `)
WHERE pg_try_advisory_xact_lock($3::bigint)
ON CONFLICT (key) DO UPDATE SET
	token = greatest(l.token + 1, EXCLUDED.token),
	queue = array_remove(l.queue, '` + sqllease.TxQueueID + `')
RETURNING pg_current_xact_id()::text, token,
	owner IS NOT NULL AND expires_at > clock_timestamp(),
	` + hadLocker + `,
	` + mayMissWrites + `,
	CASE WHEN ` + hadLocker + ` THEN ''
		ELSE set_config('lock_timeout', current_setting('fencelock.lock_timeout'), true) END`

const hadLocker Statement = `lease_token > 0 OR session IS NOT NULL`

// counterRow is the result of [raiseIfLocked].
type counterRow struct {
	txID          string // empty if there was no row
	token         int64
	leased        bool
	hadLocker     bool
	mayMissWrites bool
}

func (r *counterRow) scan(row Scanner) error {
	return row.Scan(&r.txID, &r.token, &r.leased, &r.hadLocker, &r.mayMissWrites, new(string))
}

// TxLockCall is a call of WithTxLock whose arguments have been checked.
type TxLockCall struct {
	Tx GuardedTx

	// OpenDB returns the user's pool as leases use it. It is called only if the name has a lease.
	OpenDB func(*Tables) *DB
}

// NewTxLockCall is [NewFenceCall] for WithTxLock. The caller sets OpenDB.
func NewTxLockCall(function, name string, opts []fencelock.Option, isolation option.Key) (TxLockCall, error) {
	tx, err := newGuardedTx(function, name, option.ForTxLock, opts, isolation)
	return TxLockCall{Tx: tx}, err
}

// WithTxLock runs transactions on pool until one has the lock; see [sqlkit.TxLockCall].
func WithTxLock[P any](ctx context.Context, call TxLockCall, pool *P, maxConns int, run Runner) error {
	tx := call.Tx
	tables, key := tx.fence.Tables, tx.fence.Prefix+tx.name
	leases := sync.OnceValue(func() *Leases { return NewLeases(call.OpenDB(tables), nil, tx.Options) })
	return sqlkit.TxLockCall{
		Function: tx.function, Name: tx.name, Options: tx.Options,
		Turns: sqlkit.NewTxTurns(pool, maxConns, tables.SQL("fencelock_locks"), key),
		Attempt: func(ctx context.Context, a sqlkit.TxAttempt) error {
			return run(ctx, tx.guardedBy(lockStep{tx, key, a}))
		},
		Queue: func(ctx context.Context) (bool, error) { return leases().QueueTx(ctx, key) },
	}.Run(ctx)
}

// lockStep is the first step of WithTxLock. It takes the lock of TxLock, and refuses a name that
// has a lease. The row of the counter stays locked, so no lease can begin.
type lockStep struct {
	GuardedTx
	key     string
	attempt sqlkit.TxAttempt
}

func (s lockStep) enter(ctx context.Context, tx Querier) (id string, err error) {
	id, err = s.lock(ctx, tx, func(calls ...Call) error {
		for _, c := range calls {
			if failure := tx.Query(ctx, c.SQL, c.Args, c.Row); failure != nil {
				return failure
			}
		}
		return nil
	})
	return id, s.classify(ctx, err)
}

func (s lockStep) beginAndEnter(ctx context.Context, c Batcher, begin string) (id string, err error) {
	id, err = s.lock(ctx, c, func(calls ...Call) error { return beginWith(ctx, c, begin, calls...) })
	return id, s.classify(ctx, err)
}

// lock returns the ID of the transaction. send runs calls in it until one fails.
func (s lockStep) lock(ctx context.Context, tx Querier, send func(...Call) error) (id string, err error) {
	number := sqlkit.KeyOf(s.key).Int64()
	_, idle := s.fence.limits()
	var locked, cockroach bool
	var counter counterRow
	err = send(Call{
		SQL:  string(limitAndLock),
		Args: []any{strconv.FormatInt(s.attempt.Limit.Milliseconds(), 10), strconv.FormatInt(idle, 10), number, s.attempt.Try},
		Row:  func(row Scanner) error { return row.Scan(new(string), &locked, &cockroach) },
	}, Call{
		SQL:  s.fence.Tables.SQL(raiseIfLocked),
		Args: []any{Key(s.key), sqlkit.Label(s.key), number},
		Row:  counter.scan,
	})
	switch {
	case cockroach:
		return "", ErrCockroachDB
	case err != nil:
		return "", err
	case counter.txID == "" && locked:
		return "", ErrNoRows
	case counter.txID == "":
		return "", &sqlkit.Refusal{Obstacle: sqlkit.Locked}
	case counter.leased:
		return "", &sqlkit.Refusal{Obstacle: sqlkit.Leased}
	case counter.mayMissWrites:
		return "", errIsolation
	case counter.hadLocker:
		if err = s.admit(ctx, tx, counter.token); err != nil {
			return "", err
		}
	}
	return counter.txID, s.attempt.Locked()
}

// admit shuts out a holder who does not know yet that its lock has ended. token is above that
// holder's whole block.
func (s lockStep) admit(ctx context.Context, tx Querier, token int64) error {
	admitted, err := Run(ctx, tx, s.fence.Tables.SQL(upsert), Key(s.key), sqlkit.Label(s.key), token)
	if admitted || err != nil {
		return err
	}
	s.fence.Tx = tx
	return s.fence.refusal(ctx, s.name, fencelock.Token(token))
}

// classify names the call in an error of lock, and marks one after which the call may go on.
func (s lockStep) classify(ctx context.Context, err error) error {
	switch {
	case err == nil:
		return nil
	case IsConflict(err):
		err = &sqlkit.Refusal{Obstacle: sqlkit.Conflict, Cause: err}
	case IsTimeout(err):
		err = &sqlkit.Refusal{Obstacle: sqlkit.Blocked, Cause: err}
	}
	return s.Failed(ctx, "begin", err)
}
