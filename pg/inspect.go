package pg

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/backoff"
	"github.com/fencelock/fencelock/internal/pgstore"
	"github.com/fencelock/fencelock/internal/sqlkit"
)

// This file has Status, Break and TryAny for session locks.

// describeLocks returns a lockState for each key, in order. The holder is ” if the session that has
// the lock is not the one that got the last tokens, but perhaps another program.
//
// $1 keys, $2 the numbers of their advisory locks
const describeLocks = `
WITH a AS MATERIALIZED (
	SELECT pid, granted, objsubid, mode, (classid::bigint << 32) | objid::bigint AS number, classid::bigint AS half
	FROM pg_locks
	WHERE locktype = 'advisory' AND database = ` + pgstore.ThisDatabase + `
), waits AS MATERIALIZED ( -- for the lock itself, or with a ticket
	SELECT pid, number, NULL::bigint AS half FROM a WHERE objsubid = 1 AND NOT granted
	UNION ALL SELECT pid, NULL, half FROM a WHERE objsubid = 2 AND granted AND mode = 'ExclusiveLock'
), has AS MATERIALIZED (
	SELECT a.number, a.mode, a.pid, s.application_name AS session FROM a JOIN pg_stat_activity s ON s.pid = a.pid
	WHERE a.objsubid = 1 AND a.granted
)
SELECT EXISTS (SELECT FROM a WHERE a.objsubid = 1 AND a.granted AND a.number = k.number),
	(SELECT count(DISTINCT pid) FROM waits w WHERE (w.number = k.number OR w.half = k.number & 4294967295)
		AND NOT EXISTS (SELECT FROM has WHERE has.pid = w.pid AND has.number = k.number)), -- a holder may still have its ticket
	(SELECT count(DISTINCT pid) FROM has WHERE has.number = k.number AND has.mode = 'ShareLock'),
	coalesce(l.first_token, 0), coalesce(l.token, 0),
	CASE WHEN EXISTS (SELECT FROM has WHERE has.number = k.number AND has.session = l.session) THEN l.session_holder ELSE '' END,
	pg_is_in_recovery()
FROM unnest($1::text::text[], $2::text::bigint[]) WITH ORDINALITY AS k (key, number, n)
LEFT JOIN fencelock_locks l ON l.key = decode(k.key, 'hex')
ORDER BY k.n`

// breakExclusive ends the session that got a token if it still has the lock, and returns how many
// sessions that were.
//
// $1 key, $2 the number of its advisory lock, $3 the first token of the grant
const breakExclusive = `
SELECT count(pg_terminate_backend(a.pid))
FROM fencelock_locks l JOIN pg_stat_activity s ON s.application_name = l.session JOIN pg_locks a ON a.pid = s.pid
WHERE l.key = $1::bytea AND l.first_token = $3::bigint
	AND a.locktype = 'advisory' AND a.objsubid = 1 AND a.granted
	AND a.database = ` + pgstore.ThisDatabase + `
	AND (a.classid::bigint << 32) | a.objid::bigint = $2::bigint`

// breakShared does the same for the sessions that share the lock with the token $3. It raises the
// counter first. Otherwise somebody could still join them, and a fence would admit the late writes of
// the sessions that we end. Later sessions wait for the row, and get a higher token.
const breakShared = `
WITH ended AS (
	UPDATE fencelock_locks l SET token = l.token + 1 WHERE l.key = $1::bytea AND l.first_token = $3::bigint AND l.shared = $3
	RETURNING (
		SELECT count(pg_terminate_backend(a.pid)) FROM pg_locks a JOIN pg_stat_activity s ON s.pid = a.pid
		WHERE l.token > 0 -- always true, but makes PostgreSQL look for the sessions after it has changed the row
			AND s.application_name LIKE 'fencelock Advisory %'
			AND a.locktype = 'advisory' AND a.objsubid = 1 AND a.granted AND a.mode = 'ShareLock'
			AND a.database = ` + pgstore.ThisDatabase + `
			AND (a.classid::bigint << 32) | a.objid::bigint = $2::bigint
	) AS n
)
SELECT coalesce(sum(n), 0)::bigint FROM ended`

// lockState is what the server shows of a lock.
type lockState struct {
	Held        bool
	Waiters     int
	Shared      int
	First, Last fencelock.Token // of the last block of tokens
	Holder      string
	OnStandby   bool
}

func readLocks(ctx context.Context, q pgstore.Querier, t *pgstore.Tables, m method, keys ...string) ([]lockState, error) {
	ids := make([]sqlkit.Key, len(keys))
	for i, key := range keys {
		ids[i] = sqlkit.KeyOf(key)
	}
	return readLocksOf(ctx, q, t, m, ids)
}

func readLocksOf(ctx context.Context, q pgstore.Querier, t *pgstore.Tables, m method, keys []sqlkit.Key) ([]lockState, error) {
	numbers := pgstore.List(keys, func(id sqlkit.Key) string { return strconv.FormatInt(m.numberOf(id), 10) })
	var all []lockState
	err := q.Query(ctx, t.SQL(describeLocks), []any{pgstore.List(keys, sqlkit.Key.Hex), numbers}, func(row pgstore.Scanner) error {
		all = append(all, lockState{})
		s := &all[len(all)-1]
		return row.Scan(&s.Held, &s.Waiters, &s.Shared, &s.First, &s.Last, &s.Holder, &s.OnStandby)
	})
	if err == nil && len(all) != len(keys) {
		err = fmt.Errorf("the server returned %d rows for %d names", len(all), len(keys))
	}
	if err == nil && all[0].OnStandby {
		err = pgstore.ErrReadOnly // a standby does not show the locks of its primary
	}
	return all, err
}

func (s *sessions) readLocks(ctx context.Context, keys ...string) (all []lockState, err error) {
	err = s.db.Do(ctx, func(c pgstore.Conn) error {
		all, err = readLocks(ctx, c, s.db.t, s.method, keys...)
		return err
	})
	return all, err
}

// Free implements lockDriver.
func (s *sessions) Free(ctx context.Context, keys []string) (int, error) {
	all, err := s.readLocks(ctx, keys...)
	for i, one := range all {
		if err == nil && !one.Held {
			return i, nil
		}
	}
	return -1, err
}

// Status implements lease.Inspector.
func (s *sessions) Status(ctx context.Context, key string) (fencelock.Status, error) {
	all, err := s.readLocks(ctx, key)
	if err != nil {
		return fencelock.Status{}, err
	}
	return all[0].status(), nil
}

func (one lockState) status() fencelock.Status {
	status := fencelock.Status{Held: one.Held, Holder: one.Holder, Shared: one.Shared, Token: one.Last, Waiters: one.Waiters}
	if one.Held {
		status.Token = one.First
	}
	if one.Held && one.First > 0 { // otherwise the holder has its tokens in another schema, or none
		status.Since = time.UnixMicro(int64(one.First))
	}
	return status
}

var errNoSession = errors.New("somebody holds the lock, but we cannot find the session; " +
	"the holder may be a TxLock, another program, a Locker with another schema, or a session that this role is not allowed to see: look for it in pg_locks")

// maxBreakTries is how often Break looks again for a holder that it cannot find. A session that got the lock a moment ago
// has no tokens yet, and Status shows those of the session before it.
const maxBreakTries = 100

// Break implements lease.Inspector: it ends the session, or all that share the lock, and waits until the server has done so.
func (s *sessions) Break(ctx context.Context, key string, first fencelock.Token) error {
	pauses := backoff.Backoff{Min: time.Millisecond, Max: 10 * time.Millisecond}
	for found, left := false, maxBreakTries; ; left-- {
		status, err := s.Status(ctx, key)
		if err != nil || !status.Held || status.Token > first { // a later holder has the lock by now
			return err
		}
		if status.Token < first { // the row of the holder was deleted
			return errNoSession
		}
		var n int
		statement := breakExclusive
		if status.Shared > 0 {
			statement = breakShared
		}
		err = s.db.row(ctx, statement, []any{pgstore.Key(key), s.method.number(key), int64(first)}, &n)
		switch {
		case err != nil:
			return err
		case n == 0 && found:
			return nil
		case n == 0 && left == 0:
			return errNoSession
		}
		found = found || n > 0
		if err = pauses.Sleep(ctx); err != nil {
			return err
		}
	}
}
