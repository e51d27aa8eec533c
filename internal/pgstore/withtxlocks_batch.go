package pgstore

import (
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/fencelock/fencelock/internal/sqlkit"
	"github.com/fencelock/fencelock/internal/sqllease"
)

// This file lets WithTxLocks lock several names in one round trip, for a client that has batches.
// With the server 1 ms away, a job on 20 names then runs about four times as fast.
//
//	limitAndLock         waits for the first name
//	setLocal             fencelock.locked = 0
//	lockIfNext           the first name
//	setLocal             lock_timeout = rowWait
//	lockIfNext           each further name
//	restoreLockTimeout
//
// A batch stops at the first name that is held or that a Locker has had, and leaves that name to
// [lockStep.lock]. So we take the same locks in the same order as without batches.
//
// A batch never waits for the holder of a further name. The server does not notice a dead client
// until the batch has ended, so it would keep the earlier names for as long as it waits.

const (
	// maxBatches keeps the cost linear if many names are held, because each batch repeats all
	// names that are left.
	maxBatches = 3

	// rowWait is how long a batch waits for the row of a further name, which a statement of a
	// Locker may have locked. After that, the call gives up its names and makes a new attempt.
	rowWait = time.Second
)

// lockIfNext tries the advisory lock of a name and raises its counter, as [raiseIfLocked] does. It
// returns the ID of the transaction if the name needs nothing more, and otherwise no row.
//
// The setting fencelock.locked counts the names that this batch has locked. A name that is not
// counted makes all later statements do nothing. Only CASE guarantees that order of evaluation.
//
// $1 key, $2 label, $3 the lock, $4 the number of earlier names in the batch
const lockIfNext Statement = `
INSERT INTO fencelock_locks AS l (key, name, token)
SELECT $1::bytea, $2::text, greatest(` + Clock + `, ` + EpochStart + `)
WHERE CASE WHEN current_setting('fencelock.locked')::int = $4::int
	THEN pg_try_advisory_xact_lock($3::bigint) END
ON CONFLICT (key) DO UPDATE SET
	token = greatest(l.token + 1, EXCLUDED.token),
	queue = array_remove(l.queue, '` + sqllease.TxQueueID + `')
WHERE l.owner IS NULL AND l.lease_token = 0 AND l.session IS NULL
RETURNING pg_current_xact_id()::text, set_config('fencelock.locked', ($4::int + 1)::text, true)`

// setLocal gives the setting $1 the value $2 until the transaction ends. It and restoreLockTimeout
// have FOR UPDATE for Pgpool-II; see batch.go.
const setLocal Statement = `SELECT set_config($1::text, $2::text, true) FOR UPDATE`

// restoreLockTimeout brings back the user's value, which [limitAndLock] has saved.
const restoreLockTimeout Statement = `
SELECT set_config('lock_timeout', current_setting('fencelock.lock_timeout'), true) FOR UPDATE`

// lockInBatches locks as many of the pending names as are worth a batch. A single name is not.
func (s lockStep) lockInBatches(ctx context.Context, tx Querier, send sender, p *progress) error {
	for range maxBatches {
		if len(p.pending) < 2 {
			return nil
		}
		id, locked, err := s.sendBatch(send, p.pending, p.limit)
		if err != nil {
			return err
		}
		if locked == 0 { // a Locker has had the first name, so probably the others, too
			return nil
		}
		p.advance(id, locked)
		if len(p.pending) == 0 {
			return nil
		}
		if err = s.lockNext(ctx, tx, send, p); err != nil { // the name that has stopped the batch
			return err
		}
	}
	return nil
}

// sendBatch returns the ID of the transaction, and how many of the leading names it has locked.
func (s lockStep) sendBatch(send sender, names []string, limit time.Duration) (id string, locked int, err error) {
	var first advisoryRow
	ids := make([]string, len(names))
	calls := []Call{
		s.askFor(names[0], limit, &first),
		setLocalCall("fencelock.locked", 0),
		s.lockIfNextCall(names[0], 0, &ids[0]),
		setLocalCall("lock_timeout", min(limit, rowWait).Milliseconds()),
	}
	for i := 1; i < len(names); i++ {
		calls = append(calls, s.lockIfNextCall(names[i], i, &ids[i]))
	}
	err = send(append(calls, Call{SQL: string(restoreLockTimeout)})...)
	switch {
	case first.cockroach:
		return "", 0, ErrCockroachDB
	case err != nil:
		return "", 0, err
	case ids[0] == "" && !first.locked:
		return "", 0, &sqlkit.Refusal{Obstacle: sqlkit.Locked, Held: names[0]}
	}
	if stop := slices.Index(ids, ""); stop >= 0 {
		return ids[0], stop, nil
	}
	return ids[0], len(names), nil
}

// lockIfNextCall returns the call that sets id if it locks name.
func (s lockStep) lockIfNextCall(name string, earlier int, id *string) Call {
	key := s.fence.Prefix + name
	return Call{
		SQL:  s.fence.Tables.SQL(lockIfNext),
		Args: []any{Key(key), sqlkit.Label(key), sqlkit.KeyOf(key).Int64(), earlier},
		Row:  func(row Scanner) error { return row.Scan(id, nil) },
	}
}

func setLocalCall(setting string, value int64) Call {
	return Call{SQL: string(setLocal), Args: []any{setting, strconv.FormatInt(value, 10)}}
}
