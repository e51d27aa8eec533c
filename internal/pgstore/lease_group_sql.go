package pgstore

import (
	"context"
	"strconv"
	"strings"
	"time"

	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/sqllease"
)

// takeUnclaimed is takeLease for several unrelated names. It returns the key and the tokens of each
// grant. Where takePrefix would stop at a row, it skips that row. free is NULL for a new name,
// which gets one token.
//
// $1 keys, $2 attempts, $3 labels, $4 TTLs, $5 numbers of tokens - 1, $6 holders
const takeUnclaimed Statement = `
WITH r AS MATERIALIZED (
	SELECT decode(key, 'hex') AS key, attempt, label, ttl, more, holder, ` + Clock + ` AS now
	FROM unnest((SELECT $1::text::text[]), (SELECT $2::text::uuid[]), (SELECT $3::text::text[]),
		(SELECT $4::text::bigint[]), (SELECT $5::text::bigint[]), (SELECT $6::text::text[]))
		AS r (key, attempt, label, ttl, more, holder)
	WHERE (SELECT ` + Durably + ` AND ` + shortWaits + `)
)
INSERT INTO fencelock_locks AS l (key, name, token, lease_token, owner, ttl, expires_at, holder)
SELECT key, label, now, CASE WHEN free THEN now - more ELSE now END, attempt, ttl,
	clock_timestamp() + ttl * interval '1 microsecond', holder
FROM r, LATERAL (SELECT coalesce(` + lockIfUnclaimed + `) AS free OFFSET 0) found
WHERE free IS NOT false
ON CONFLICT (key) DO UPDATE SET lease_token = greatest(l.token + 1, EXCLUDED.lease_token), ` + grantIfUnclaimed + `
RETURNING encode(key, 'hex'), lease_token, token`

// keepUnlocked is keepLease for the rows that nobody has locked, and returns their keys. Like
// releaseLeases, it never inserts.
//
// $1 keys, $2 attempts, $3 their IDs in the queue, $4 the times
const keepUnlocked Statement = `
INSERT INTO fencelock_locks AS l (key, name, owner, ttl)
SELECT own.key, own.name, r.queue_id, r.ttl
FROM unnest((SELECT $1::text::text[]), (SELECT $2::text::uuid[]), (SELECT $3::text::uuid[]),
	(SELECT $4::text::bigint[])) AS r (key, attempt, queue_id, ttl), LATERAL (
	SELECT key, name FROM fencelock_locks
	WHERE key = decode(r.key, 'hex') AND owner = r.attempt AND expires_at > clock_timestamp()
	FOR NO KEY UPDATE SKIP LOCKED
) own
WHERE (SELECT ` + Durably + `)
ON CONFLICT (key) DO UPDATE SET owner = EXCLUDED.owner, ttl = EXCLUDED.ttl,
	expires_at = clock_timestamp() + EXCLUDED.ttl * interval '1 microsecond',
	released = l.released[greatest(cardinality(l.released) - 30, 1):] || l.owner
RETURNING encode(key, 'hex'), ` + notifyFirst

// cancelUnlocked is cancelAttempt for the rows that nobody has locked, and returns their keys.
// Without it, the clean-ups of a few abandoned groups would delay renewals for seconds. They still
// can if the server stalls those groups while they have their rows locked.
//
// $1 keys, $2 labels, $3 attempts, $4 their IDs in the queue
const cancelUnlocked Statement = `
WITH r AS MATERIALIZED (
	SELECT decode(key, 'hex') AS key, label, attempt, queue_id
	FROM unnest((SELECT $1::text::text[]), (SELECT $2::text::text[]), (SELECT $3::text::uuid[]),
		(SELECT $4::text::uuid[])) AS r (key, label, attempt, queue_id)
	WHERE (SELECT ` + Lazily + ` AND ` + shortWaits + `)
)
INSERT INTO fencelock_locks AS l (key, name, token, cancelled)
SELECT key, label, ` + Clock + `, ARRAY[attempt] FROM r WHERE coalesce(
	(SELECT true FROM fencelock_locks l WHERE l.key = r.key FOR NO KEY UPDATE SKIP LOCKED),
	(SELECT false FROM fencelock_locks l WHERE l.key = r.key), true)
ON CONFLICT (key) DO UPDATE SET
	queue = array_remove(l.queue, (SELECT queue_id FROM r WHERE r.key = l.key)), ` + addTombstone + `
RETURNING encode(key, 'hex'), ` + notifyIfFree

// ShareStatements lets concurrent grants, releases and clean-ups share statements while the pool is
// busy. Call it before the driver is used, and only if the pool has a fixed size and treats all
// callers alike: a shared statement gets the ctx values of one caller.
func (l *Leases) ShareStatements() {
	t := l.table
	t.takes = &grouper{db: t.db, send: t.takeGroup, free: t.db.pool.MaxSize()}
	t.releases = &grouper{db: t.db, send: t.releaseGroup, free: t.db.pool.MaxSize()}
	t.keeps = &grouper{db: t.db, send: t.keepGroup, free: t.db.pool.MaxSize()}
	t.cancels = &grouper{db: t.db, send: t.cancelGroup, free: t.db.pool.MaxSize()}
}

// doInGroup is do for a statement that a group of s may serve instead. s may be nil.
func (t *leaseTable) doInGroup(
	ctx context.Context, s *grouper, a sqllease.Attempt, single func(Conn, *Tables) error,
) (groupResult, error) {
	if s == nil {
		unknown, err := t.do(ctx, a.Scope, single)
		return groupResult{unknown: unknown}, err
	}
	return s.do(ctx, a, t.withTables(ctx, a.Scope, single))
}

// takesFor returns nil for an attempt whose rules only takeLease has.
func (t *leaseTable) takesFor(a sqllease.Attempt) *grouper {
	if mayBeQueued := a.Refused != nil; mayBeQueued || a.Min != 0 {
		return nil
	}
	return t.takes
}

// takeGroup is a sendGroup. Its grants lack the TTL.
func (t *leaseTable) takeGroup(ctx context.Context, conn Conn, as []sqllease.Attempt) (map[string]lease.Grant, error) {
	args := []any{
		List(as, keyOf), List(as, attemptOf), List(as, labelOf),
		List(as, ttlOf), List(as, moreTokensOf), List(as, holderOf),
	}
	grants := make(map[string]lease.Grant, len(as))
	err := t.withTables(ctx, "", func(c Conn, tables *Tables) error {
		g := lease.Grant{Since: time.Now()}
		return c.Query(ctx, tables.SQL(takeUnclaimed), args, func(row Scanner) error {
			var key string
			bad := row.Scan(&key, &g.First, &g.Last)
			grants[key] = g
			return bad
		})
	})(conn)
	return grants, err
}

// releaseGroup is a sendGroup. Its grants are empty.
func (t *leaseTable) releaseGroup(ctx context.Context, conn Conn, as []sqllease.Attempt) (map[string]lease.Grant, error) {
	freed := make(map[string]lease.Grant, len(as))
	err := t.withTables(ctx, "", func(c Conn, tables *Tables) error {
		return t.sendReleases(ctx, c, tables, as, func(key string) { freed[key] = lease.Grant{} })
	})(conn)
	return freed, err
}

// keepGroup is a sendGroup. Its grants are empty.
func (t *leaseTable) keepGroup(ctx context.Context, conn Conn, as []sqllease.Attempt) (map[string]lease.Grant, error) {
	args := []any{List(as, keyOf), List(as, attemptOf), List(as, queueIDOf), List(as, ttlOf)}
	return t.servedKeys(ctx, conn, keepUnlocked, args)
}

// cancelGroup is a sendGroup. Its grants are empty.
func (t *leaseTable) cancelGroup(ctx context.Context, conn Conn, as []sqllease.Attempt) (map[string]lease.Grant, error) {
	args := []any{List(as, keyOf), List(as, labelOf), List(as, attemptOf), List(as, queueIDOf)}
	return t.servedKeys(ctx, conn, cancelUnlocked, args)
}

// servedKeys runs keepUnlocked or cancelUnlocked, and returns an empty grant for each of its keys.
func (t *leaseTable) servedKeys(
	ctx context.Context, conn Conn, s Statement, args []any,
) (map[string]lease.Grant, error) {
	ended := map[string]lease.Grant{}
	err := t.withTables(ctx, "", func(c Conn, tables *Tables) error {
		return c.Query(ctx, tables.SQL(s), args, func(row Scanner) error {
			var key string
			bad := row.Scan(&key, new(*bool))
			ended[key] = lease.Grant{}
			return bad
		})
	})(conn)
	return ended, err
}

func moreTokensOf(a sqllease.Attempt) string { return strconv.Itoa(max(1, a.Tokens) - 1) }

var escapeElement = strings.NewReplacer(`\`, `\\`, `"`, `\"`)

func holderOf(a sqllease.Attempt) string { return `"` + escapeElement.Replace(a.Holder) + `"` }
