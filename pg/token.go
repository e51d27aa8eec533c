package pg

import (
	"context"
	"errors"
	"math"

	"github.com/jackc/pgx/v5"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/sqlkit"
)

// This file issues the tokens of NewAdvisory, NewRow and NewTokens without waiting for the disk.
//
// Each name has a counter, which is a row of fencelock_locks, and each grant raises it. If PostgreSQL had to write every
// raise to the disk first, a lock would take ten times as long. So we commit most raises asynchronously. If the server
// crashes, it may forget the last of them, and a counter may go back. Two small tables make sure that tokens do not:
//
//   - fencelock_bound has one number, the bound. All tokens that were committed asynchronously are below it.
//   - fencelock_epoch has a copy of the bound, and the number at which the epoch starts. No token of the epoch is lower.
//     The table is unlogged: PostgreSQL empties it after a crash, and when a standby is promoted. This ends the epoch. An
//     epoch is the time between two crashes. It has nothing to do with Unix time.
//
// These rules follow:
//
//  1. A grant may be committed asynchronously only if its tokens are below the copy of the bound. All others wait for
//     the disk: those of a high MinToken, and the first after a pause.
//  2. The bound follows the clock. About once a second, a session that has just released a lock raises it to two seconds from
//     now. That takes two commits. The first writes the bound to the disk, and to the synchronous standbys. Only when it
//     has succeeded does the second one change the copy. So a bound that was not written is never used, even if the
//     process dies in between.
//  3. If there is no epoch, the next grant begins one, which starts at the bound. All tokens that the crash made the
//     server forget were lower.
//
// # Shared locks
//
// All who share a lock have the same token, which is also in the column "shared". It is still theirs as long as nobody else has
// raised the counter. A session that asks for a shared lock takes it first, and then changes the row. So the sessions that share the
// lock get their tokens one after the other, and nobody can have the lock alone in between.
//
// The first one gets a new token. There is one exception: if two come at the same time after all others have left, each may
// take the other for an earlier holder. Then they use the last shared token again. That does no harm, because nobody has had
// the lock in the meantime. The server forgets a grant only in a crash, and then the token is below the start of the epoch.
//
// # Exceptions
//
// TxLock only reads the epoch, because what it writes belongs to the caller's transaction. NewLease and NewOptimisticTokens
// wait for the disk. A lease does not look at the epoch: if a name was used for an advisory or row lock before the crash
// and for a lease after it, the tokens rise only if the clock has not gone back.
//
// If an operator cancels a commit that waits for a synchronous standby, PostgreSQL reports success. For that commit, the
// standby is as good as an asynchronous one.
//
// Restored backups, logical copies and asynchronous standbys may lack the last bound. There, tokens rise only if the
// clock has not gone back. A primary that was cut off from its promoted standby may issue lower tokens for two more
// seconds, until they reach its bound.

// tokenStatements are the statements of this file, with the default names of the tables. The number 86400000001 in them means
// that MinToken may be at most a day ahead of the server, in microseconds. The least token is MinToken + 1.
var tokenStatements = map[string]string{
	// $1 key, $2 least token, $3 how many tokens, $4 the session that they are for or '', $5 an advisory lock that must
	// be free, or null, $6 the description of the process. Returns the tokens and whether the bound should be raised soon,
	// or no row: then "create missing rows and try lock" is next. Tokens for others do not change the columns that describe
	// the session that has the lock.
	"take tokens": `
UPDATE fencelock_locks AS l SET
	token = greatest(l.token + 1, e.start, $2::bigint, n.now),
	first_token = CASE WHEN $4::text = '' THEN l.first_token ELSE greatest(l.token + 1, e.start, $2, n.now - $3::bigint + 1) END,
	session = CASE WHEN $4 = '' THEN l.session ELSE $4 END,
	session_holder = CASE WHEN $4 = '' THEN l.session_holder ELSE $6::text END
FROM fencelock_epoch e, (SELECT (date_part('epoch', clock_timestamp()) * 1000000)::bigint AS now) n
WHERE l.key = $1::bytea AND $2 - 86400000001 <= greatest(l.token, n.now)
	AND coalesce(pg_try_advisory_lock($5::bigint), true)
RETURNING CASE WHEN $4 = '' THEN l.token ELSE l.first_token END, l.token, greatest(n.now, e.start) + 1000000 >= e.bound,
	CASE WHEN l.token < e.bound THEN set_config('synchronous_commit', 'off', true)
		WHEN current_setting('synchronous_commit') = 'off' THEN set_config('synchronous_commit', 'on', true) END`,

	// The same for a shared lock, where $3 is 1. The last token is only used again if somebody else still shares the lock.
	// Otherwise this session could also have the lock alone, and that is how it finds out.
	"take shared token": `
UPDATE fencelock_locks AS l SET
	(token, shared, first_token) = (SELECT t, t, t FROM (SELECT CASE
		WHEN l.shared = l.token AND l.token >= greatest(e.start, $2::bigint - 1)
			AND NOT CASE WHEN pg_try_advisory_lock($5::bigint) THEN pg_advisory_unlock($5) ELSE false END
		THEN l.token
		ELSE greatest(l.token + 1, e.start, $2, n.now - $3::bigint + 1) END AS t) s),
	session = $4::text,
	session_holder = $6::text
FROM fencelock_epoch e, (SELECT (date_part('epoch', clock_timestamp()) * 1000000)::bigint AS now) n
WHERE l.key = $1::bytea AND $2 - 86400000001 <= greatest(l.token, n.now) AND pg_try_advisory_lock_shared($5)
RETURNING l.token, l.token, greatest(n.now, e.start) + 1000000 >= e.bound,
	CASE WHEN l.token < e.bound THEN set_config('synchronous_commit', 'off', true)
		WHEN current_setting('synchronous_commit') = 'off' THEN set_config('synchronous_commit', 'on', true) END`,

	// $1 key, $2 label, $3 least token, $4 the advisory lock or null, $5 whether it is to be shared. Creates what is missing,
	// and returns whether the session has got the lock, and how far the server is: its counter or its clock.
	"create missing rows and try lock": `
WITH seen AS MATERIALIZED (
	SELECT coalesce(CASE WHEN $5::boolean THEN pg_try_advisory_lock_shared($4::bigint)
			ELSE pg_try_advisory_lock($4) END, true) AS free, greatest(c.now, l.token) AS now,
		set_config('synchronous_commit', 'off', true) -- nothing here must survive a crash
	FROM (SELECT (date_part('epoch', clock_timestamp()) * 1000000)::bigint AS now) c
	LEFT JOIN fencelock_locks l ON l.key = $1::bytea
), counter AS (
	INSERT INTO fencelock_locks (key, name, token)
	SELECT $1, $2::text, now FROM seen WHERE free AND $3::bigint - 86400000001 <= now
	ON CONFLICT (key) DO NOTHING
), bound AS (
	INSERT INTO fencelock_bound (one, bound) SELECT true, 0 FROM seen WHERE free ON CONFLICT (one) DO NOTHING
), epoch AS (
	INSERT INTO fencelock_epoch (one, start, bound)
	SELECT true, b.bound, b.bound FROM seen, (SELECT coalesce((SELECT bound FROM fencelock_bound), 0) AS bound) b
	WHERE free
	ON CONFLICT (one) DO NOTHING
)
SELECT free, now FROM seen`,

	// Returns the new bound, or no row if another session is raising it or has just done so.
	"raise bound": `
UPDATE fencelock_bound b SET bound = greatest(b.bound, n.now + 2000000)
FROM (
	SELECT greatest((date_part('epoch', clock_timestamp()) * 1000000)::bigint, start) AS now, bound FROM fencelock_epoch
) n
WHERE n.now + 1000000 >= n.bound AND b.one IN (SELECT one FROM fencelock_bound FOR UPDATE SKIP LOCKED)
	AND CASE current_setting('synchronous_commit') WHEN 'off'
		THEN set_config('synchronous_commit', 'on', true) = 'on' ELSE true END
RETURNING b.bound`,

	// $1 the bound that was written. A pooler may have switched to another server, which does not know it. If somebody
	// has made the table a logged one, it would not reveal a crash, so the copy stays as it is and all grants wait for
	// the disk.
	"copy bound": `
UPDATE fencelock_epoch e SET bound = $1::bigint
WHERE e.bound < $1 AND EXISTS (SELECT FROM fencelock_bound b WHERE b.bound >= $1)
	AND EXISTS (SELECT FROM pg_class c WHERE c.oid = e.tableoid AND c.relpersistence = 'u')
RETURNING true`,
}

// tokenBlock is a block of tokens.
type tokenBlock struct {
	first, last fencelock.Token
	raise       bool // the bound should be raised soon
}

// querier runs a statement: a connection, a transaction.
type querier interface {
	QueryRow(ctx context.Context, sql string, args ...any) pgx.Row
}

// issueTokens issues tokens for key, all greater than min and than every earlier one. There are at most n if they are for the
// lock of a session, and one otherwise. mode is the first argument of a statement, if any.
func issueTokens(
	ctx context.Context, q querier, t *tables, key, session string, min fencelock.Token, n int, mode ...any,
) (tokenBlock, error) {
	return lockAndIssueTokens(ctx, q, t, nil, session, lease.Request{Key: key, Min: min, Tokens: n}, mode...)
}

// lockAndIssueTokens also takes an advisory lock for the session, in the same statement. It returns ErrHeld if the lock is not
// free. If the session has the lock already, it has it twice afterwards. After any other error it may have the lock.
func lockAndIssueTokens(
	ctx context.Context, q querier, t *tables, lock *int64, session string, r lease.Request, mode ...any,
) (block tokenBlock, err error) {
	if r.Min == math.MaxInt64 {
		return block, sqlkit.Exhausted(r.Min)
	}
	id, least, take := keyArg(r.Key), int64(r.Min)+1, "take tokens"
	if r.Shared {
		take = "take shared token"
	}
	for range 10 { // Prune, or another crash, may remove again what was missing
		err = q.QueryRow(ctx, t.sql(take), append(mode, id, least, max(1, r.Tokens), session, lock, r.Holder)...).
			Scan(&block.first, &block.last, &block.raise, nil)
		if code(err) == outOfRange {
			return block, sqlkit.Exhausted(r.Min)
		}
		if !errors.Is(err, pgx.ErrNoRows) {
			return block, explain(err)
		}
		var free bool
		var now int64
		err = q.QueryRow(ctx, t.sql("create missing rows and try lock"), append(mode, id, sqlkit.Label(r.Key), least, lock, r.Shared)...).Scan(&free, &now)
		switch {
		case err != nil:
			return block, explain(err)
		case !free:
			return block, &fencelock.HeldError{}
		case least-1-sqlkit.Day > now:
			return block, sqlkit.Ahead(r.Min, now)
		}
	}
	return block, lease.Definite(errors.New("the rows of this lock in the tables of fencelock disappear as soon as they are created; " +
		"find out who deletes them"))
}

// raiseBound raises the bound if that is due. An error does no harm: until somebody succeeds, grants wait for the disk.
func (block tokenBlock) raiseBound(ctx context.Context, q querier, t *tables, mode ...any) {
	if !block.raise {
		return
	}
	var bound int64
	if q.QueryRow(ctx, t.sql("raise bound"), mode...).Scan(&bound) == nil {
		_ = q.QueryRow(ctx, t.sql("copy bound"), append(mode, bound)...).Scan(nil)
	}
}
