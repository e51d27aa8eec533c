package pgstore

import (
	"context"
	"errors"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/sqllease"
)

// releaseLeases is releaseLease for the rows that nobody has locked, and returns their keys. It never
// inserts. Unlike an UPDATE with a join, it uses the index even if it was planned for a small table.
//
// $1 keys, $2 attempts
const releaseLeases Statement = `
INSERT INTO fencelock_locks AS l (key, name)
SELECT own.* FROM unnest((SELECT $1::text::text[]), (SELECT $2::text::uuid[])) AS r (key, attempt), LATERAL (
	SELECT key, name FROM fencelock_locks WHERE key = decode(r.key, 'hex') AND owner = r.attempt FOR NO KEY UPDATE SKIP LOCKED
) own
WHERE (SELECT ` + Lazily + `)
ON CONFLICT (key) DO UPDATE SET owner = NULL, expires_at = clock_timestamp(),
	released = l.released[greatest(cardinality(l.released) - 30, 1):] || l.owner
RETURNING encode(key, 'hex'), ` + notifyFirst

// ReleaseAll implements lease.Batcher. One statement frees the leases. If it leaves any in doubt,
// one read shows their rows, and [judge] says what each row means. That read comes before any single
// release, because the row of a busy name soon forgets who has released it.
func (l *Leases) ReleaseAll(ctx context.Context, rs []lease.Request, gs []lease.Grant, result func(int, error)) {
	limit := lease.CallTimeout(rs[0].TTL)
	step, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	freed, sent := l.table.releaseUnlocked(step, attemptsOf(rs))

	var rest []release
	for i, a := range attemptsOf(rs) {
		r := release{index: i, attempt: a, grant: gs[i], freed: freed[keyOf(a)]}
		if r.freed && !r.takeMayArrive() {
			result(i, nil)
		} else {
			rest = append(rest, r)
		}
	}
	if err := l.readRows(ctx, rest, limit); err != nil {
		for _, r := range rest {
			result(r.index, err)
		}
		return
	}
	for v, releases := range byVerdict(rest, sent, time.Now()) {
		for _, r := range releases {
			result(r.index, l.finish(ctx, r, verdict(v), sent))
		}
	}
}

// readRows sets the row of each release. It sends nothing if there is none.
func (l *Leases) readRows(ctx context.Context, releases []release, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	as := make([]sqllease.Attempt, len(releases))
	for i, r := range releases {
		as[i] = r.attempt
	}
	rows, err := l.table.Read(ctx, as)
	if err != nil && l.table.IsClosed(err) {
		return lease.Final(err)
	}
	for i, row := range rows {
		releases[i].row = row
	}
	return err
}

// finish acts on a verdict, and returns the result of the release.
func (l *Leases) finish(ctx context.Context, r release, v verdict, sent outcome) error {
	ctx, cancel := context.WithTimeout(ctx, lease.CallTimeout(r.attempt.TTL))
	defer cancel()
	switch v {
	case released:
		return nil
	case lost:
		return r.row.Standing(r.attempt.Attempt).Lost()
	case undecided:
		return context.DeadlineExceeded
	case needsTombstone:
		return l.Undo(ctx, r.attempt.Request)
	case stillOurs:
		err := l.Release(ctx, r.attempt.Request, r.grant)
		if errors.Is(err, fencelock.ErrLost) && r.mayHaveEndedSinceRead(sent, time.Now()) {
			return nil
		}
		return err
	default: // notSeen
		return l.Release(ctx, r.attempt.Request, r.grant)
	}
}

// releaseUnlocked runs releaseLeases, and returns the keys that it is known to have freed. It returns
// no error, because its callers go on with the other keys in any case.
func (t *leaseTable) releaseUnlocked(ctx context.Context, as []sqllease.Attempt) (freed map[string]bool, _ outcome) {
	args := []any{List(as, keyOf), List(as, attemptOf)}
	unknown, err := t.do(ctx, as[0].Scope, func(c Conn, tables *Tables) error {
		keys := make(map[string]bool, len(as))
		failure := c.Query(ctx, tables.SQL(releaseLeases), args, func(row Scanner) error {
			var key string
			bad := row.Scan(&key, new(*bool))
			keys[key] = true
			return bad
		})
		if failure == nil {
			freed = keys
		}
		if IsTimeout(failure) { // of the role; repeats would leave no time for single releases
			return nil
		}
		return failure
	})
	switch {
	case err != nil && ctx.Err() != nil:
		return nil, unanswered
	case unknown:
		return freed, interrupted
	}
	return freed, answered
}
