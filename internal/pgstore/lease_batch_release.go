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
const releaseLeases Statement = withLazyCommit + `
INSERT INTO fencelock_locks AS l (key, name)
SELECT own.* FROM unnest((SELECT $1::text::text[]), (SELECT $2::text::uuid[])) AS r (key, attempt), LATERAL (
	SELECT key, name FROM fencelock_locks WHERE key = decode(r.key, 'hex') AND owner = r.attempt FOR NO KEY UPDATE SKIP LOCKED
) own
ON CONFLICT (key) DO UPDATE SET owner = NULL, expires_at = clock_timestamp(),
	released = l.released[greatest(cardinality(l.released) - 30, 1):] || l.owner
RETURNING encode(key, 'hex'), ` + notifyFirst + `, (SELECT synchronous FROM grants)`

// ReleaseAll implements lease.Batcher.
func (l *Leases) ReleaseAll(ctx context.Context, rs []lease.Request, gs []lease.Grant, result func(int, error)) {
	all := make([]release, len(rs))
	for i, a := range attemptsOf(rs) {
		all[i] = release{attempt: a, grant: gs[i], report: func(err error) {
			l.noteRelease(a.Request, err)
			result(i, err)
		}}
	}
	ours, sent := l.releaseRound(ctx, all, answered)
	if len(ours) > 2 {
		// Usually one transaction, such as our own renewal, has locked all of these rows. A single
		// release waits for it, and a second round frees the others. In turn, hundreds of names
		// could outlast ctx on a healthy server.
		l.finish(ctx, ours[0], stillOurs, sent)
		ours, sent = l.releaseRound(ctx, ours[1:], sent)
	}
	for _, r := range ours {
		l.finish(ctx, r, stillOurs, sent)
	}
}

// releaseRound reports all releases except those that are stillOurs, which it returns. earlier is
// the outcome of the round before.
//
// One statement frees the leases. If it leaves any in doubt, one read shows their rows, and [judge]
// says what each row means. That read comes before any single release, because the row of a busy
// name soon forgets who has released it.
func (l *Leases) releaseRound(ctx context.Context, releases []release, earlier outcome) ([]release, outcome) {
	rest, sent := l.releaseAtOnce(ctx, releases)
	sent = max(sent, earlier)
	if err := l.readRows(ctx, rest); err != nil {
		for _, r := range rest {
			r.report(err)
		}
		return nil, sent
	}
	groups := byVerdict(rest, sent, time.Now())
	for v := range stillOurs { // each verdict before that one
		for _, r := range groups[v] {
			l.finish(ctx, r, v, sent)
		}
	}
	return groups[stillOurs], sent
}

// releaseAtOnce sends one statement, reports the releases that it completes, and returns the rest.
func (l *Leases) releaseAtOnce(ctx context.Context, releases []release) (rest []release, _ outcome) {
	ctx, cancel := releases[0].limit(ctx)
	defer cancel()
	freed, sent := l.table.releaseUnlocked(ctx, attemptsIn(releases))
	for _, r := range releases {
		r.freed = freed[keyOf(r.attempt)]
		if r.freed && !r.takeMayArrive() {
			r.report(nil)
		} else {
			rest = append(rest, r)
		}
	}
	return rest, sent
}

// readRows sets the row of each release.
func (l *Leases) readRows(ctx context.Context, releases []release) error {
	if len(releases) == 0 {
		return nil
	}
	ctx, cancel := releases[0].limit(ctx)
	defer cancel()
	rows, err := l.table.Read(ctx, attemptsIn(releases))
	if err != nil && l.table.IsClosed(err) {
		return lease.Final(err)
	}
	for i, row := range rows {
		releases[i].row = row
	}
	return err
}

// finish acts on a verdict, and reports the result of the release.
func (l *Leases) finish(ctx context.Context, r release, v verdict, sent outcome) {
	ctx, cancel := r.limit(ctx)
	defer cancel()
	var err error
	switch v {
	case released:
	case lost:
		err = r.row.Standing(r.attempt.Attempt).Lost()
	case undecided:
		err = context.DeadlineExceeded
	case needsTombstone:
		err = l.Undo(ctx, r.attempt.Request)
	case notSeen, stillOurs:
		err = l.Release(ctx, r.attempt.Request, r.grant)
		if errors.Is(err, fencelock.ErrLost) && r.mayHaveEndedSinceRead(sent, time.Now()) {
			err = nil
		}
	}
	r.report(err)
}

// releaseUnlocked runs releaseLeases, and returns the keys that it is known to have freed. It returns
// no error, because its callers go on with the other keys in any case.
func (t *leaseTable) releaseUnlocked(ctx context.Context, as []sqllease.Attempt) (freed map[string]bool, _ outcome) {
	unknown, err := t.do(ctx, as[0].Scope, func(c Conn, tables *Tables) error {
		keys := make(map[string]bool, len(as))
		failure := t.sendReleases(ctx, c, tables, as, func(key string) { keys[key] = true })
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

// sendReleases runs releaseLeases, and calls freed with each key that it returns.
func (t *leaseTable) sendReleases(ctx context.Context, c Conn, tables *Tables, as []sqllease.Attempt, freed func(key string)) error {
	args := []any{List(as, keyOf), List(as, attemptOf)}
	return c.Query(ctx, tables.SQL(releaseLeases), args, func(row Scanner) error {
		var key string
		var synchronous bool
		bad := row.Scan(&key, new(*bool), &synchronous)
		t.synchronous.Store(synchronous)
		freed(key)
		return bad
	})
}

// limit returns the ctx for one request.
func (r release) limit(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, lease.CallTimeout(r.attempt.TTL))
}

func attemptsIn(releases []release) []sqllease.Attempt {
	as := make([]sqllease.Attempt, len(releases))
	for i, r := range releases {
		as[i] = r.attempt
	}
	return as
}
