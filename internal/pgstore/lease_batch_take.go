package pgstore

import (
	"context"
	"errors"
	"time"

	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/sqllease"
)

// The statements of a batch handle only the plain case, and leave every other row to those of
// lease_sql.go. They repeat the rules of those statements, so pg/driver_parity_test.go runs both
// kinds on equal rows.
var _ lease.Batcher = (*Leases)(nil)

// takePrefix is takeLease for several names. It returns the key and the tokens of each grant.
//
// Like [lockIfNext], it takes a name only if a setting says that it has taken the previous one. It
// stops at a row that has a lease or a queue, or that is locked. So it can wait only for a row that
// another transaction creates, and gives up soon, because it has locked the earlier rows. The
// subqueries around the arrays let the server keep its plan.
//
// The executor writes each row before it filters the next. One that read ahead would take only the
// first name, which is safe. A statement that chose its prefix first would skip a new name that
// somebody creates meanwhile, even with a tombstone, and go on to take the later ones.
//
// $1 keys, $2 attempts, $3 labels, $4 TTL, $5 number of tokens - 1, $6 holder
const takePrefix Statement = `
WITH r AS MATERIALIZED (
	SELECT decode(key, 'hex') AS key, lag(key) OVER (ORDER BY n) AS previous, attempt, label, ` + Clock + ` AS now
	FROM unnest((SELECT $1::text::text[]), (SELECT $2::text::uuid[]), (SELECT $3::text::text[]))
		WITH ORDINALITY AS r (key, attempt, label, n)
	WHERE (SELECT ` + Durably + ` AND ` + shortWaits + `)
)
INSERT INTO fencelock_locks AS l (key, name, token, lease_token, owner, ttl, expires_at, holder)
SELECT key, label, now, now, attempt, $4::bigint, clock_timestamp() + $4::bigint * interval '1 microsecond', $6::text
FROM r WHERE CASE WHEN previous IS NULL OR previous = current_setting('fencelock.taken', true) THEN
	coalesce(` + lockIfUnclaimed + `, true) END
ON CONFLICT (key) DO UPDATE SET lease_token = greatest(l.token + 1, EXCLUDED.token - $5::bigint), ` + grantIfUnclaimed + `
RETURNING set_config('fencelock.taken', encode(key, 'hex'), true), lease_token, token`

// The parts that takePrefix shares with takeUnclaimed.
const (
	// shortWaits is a condition that is always true. It limits each wait for a row.
	shortWaits Statement = `set_config('lock_timeout', '50ms', true) <> ''`

	unclaimed Statement = `(l.owner IS NULL OR l.expires_at <= clock_timestamp()) AND cardinality(l.queue) = 0`

	// lockIfUnclaimed has two arguments for coalesce. They give true if the row of r.key is now
	// locked by us, false if it is claimed or locked by others, and NULL if there is no row.
	lockIfUnclaimed Statement = `
	(SELECT true FROM fencelock_locks l WHERE l.key = r.key AND ` + unclaimed + ` FOR NO KEY UPDATE SKIP LOCKED),
	(SELECT false FROM fencelock_locks l WHERE l.key = r.key)`

	// grantIfUnclaimed is the end of DO UPDATE SET.
	grantIfUnclaimed Statement = `
	token = greatest(l.token + 1, EXCLUDED.token),
	owner = EXCLUDED.owner, ttl = EXCLUDED.ttl, expires_at = EXCLUDED.expires_at, holder = EXCLUDED.holder
WHERE ` + unclaimed + ` AND l.token < 9223372036854775806
	AND EXCLUDED.owner <> ALL (l.cancelled) AND EXCLUDED.owner <> ALL (l.released)`
)

var errNoPrefix = errors.New("the server has granted other names than the first ones")

// TryPrefix implements lease.Batcher. Unlike other statements, it is not repeated: after an error,
// the names go in turn.
func (l *Leases) TryPrefix(ctx context.Context, rs []lease.Request) ([]lease.Grant, error) {
	as, first := attemptsOf(rs), rs[0]
	ttl := first.TTL.Truncate(time.Microsecond) // as the server stores it
	args := []any{
		List(as, keyOf), List(as, attemptOf), List(as, labelOf),
		ttl.Microseconds(), int64(max(1, first.Tokens) - 1), first.Holder,
	}
	var gs []lease.Grant
	err := l.table.db.doWithoutRepeats(ctx, l.table.withTables(ctx, first.Scope, func(c Conn, tables *Tables) error {
		g := lease.Grant{Since: time.Now(), TTL: ttl}
		return c.Query(ctx, tables.SQL(takePrefix), args, func(row Scanner) error {
			var key string
			if err := row.Scan(&key, &g.First, &g.Last); err != nil {
				return err
			}
			if key != keyOf(as[len(gs)]) {
				return errNoPrefix
			}
			gs = append(gs, g)
			return nil
		})
	}))
	if err != nil {
		return nil, err
	}
	return gs, nil
}

// UndoPrefix implements lease.Batcher.
func (l *Leases) UndoPrefix(ctx context.Context, rs []lease.Request) error {
	// Usually the statement has committed by now. This step comes first because it waits for no row.
	as := attemptsOf(rs)
	l.table.releaseUnlocked(ctx, as)

	// Only the first name needs a tombstone. Writing it waits for a statement that has taken the
	// name, and makes a later one stop before it takes anything.
	if err := l.Undo(ctx, rs[0]); err != nil {
		return err
	}
	l.table.releaseUnlocked(ctx, as)

	// The rows show what the releases have skipped, or failed to free.
	rows, err := l.table.Read(ctx, as)
	if err != nil {
		return err
	}
	for i, row := range rows {
		if row.Owner != rs[i].Attempt {
			continue
		}
		if err = l.Undo(ctx, rs[i]); err != nil {
			return err
		}
	}
	return nil
}

func labelOf(a sqllease.Attempt) string { return quotedLabel(a.Key) }

// attemptsOf returns attempts that are in no queue.
func attemptsOf(rs []lease.Request) (as []sqllease.Attempt) {
	for _, r := range rs {
		as = append(as, sqllease.Attempt{Request: r, QueueID: r.Attempt})
	}
	return as
}
