package pgstore

import (
	"context"
	"fmt"

	"github.com/fencelock/fencelock/internal/sqlkit"
)

// pruneLocks looks at the next thousand names after a key, and deletes those that nobody has used
// for a week. It returns how many these were, and the last key of the thousand, or null if there are
// no more.
//
// $1 the key; keys are hexadecimal here
const pruneLocks Statement = `
WITH page AS MATERIALIZED (
	SELECT key, ` + unusedForAWeek + ` AS candidate
	FROM fencelock_locks ` + nextPage + `
), old AS MATERIALIZED (
	SELECT key FROM fencelock_locks
	WHERE ` + isCandidate + `
		AND ` + unusedForAWeek + ` -- again, because the row can change before we have locked it
		-- A session may have held the lock for longer than that. Break needs the row to find the session.
		AND ('x' || encode(substr(key, 1, 8), 'hex'))::bit(64)::bigint <> ALL (ARRAY(
			SELECT (classid::bigint << 32) | objid::bigint FROM pg_locks
			WHERE locktype = 'advisory' AND objsubid = 1 AND database = ` + ThisDatabase + `))
		AND key <> ALL (ARRAY(
			SELECT key FROM fencelock_rows r JOIN pg_locks a ON a.transactionid = r.xmax
			WHERE ` + isCandidate + `))
	FOR UPDATE SKIP LOCKED
), records AS MATERIALIZED ( -- only those that have admitted no token
	SELECT key FROM fencelock_fences WHERE key = ANY (ARRAY(TABLE old)) AND claimed = 0
), fences AS (
	DELETE FROM fencelock_fences WHERE key = ANY (ARRAY(
		SELECT key FROM fencelock_fences WHERE key = ANY (ARRAY(TABLE records)) AND claimed = 0
		FOR UPDATE SKIP LOCKED))
	RETURNING key
), counters AS (
	-- A skipped record keeps its counter, because a later Prune finds it only through that.
	DELETE FROM fencelock_locks l USING old
	WHERE l.key = old.key AND old.key <> ALL (ARRAY(TABLE records EXCEPT TABLE fences))
	RETURNING l.key
)
SELECT (SELECT count(*) FROM counters), ` + endOfPage

const unusedForAWeek Statement = `token < (extract(epoch FROM clock_timestamp() - interval '168 hours') * 1000000)::bigint
		AND (owner IS NULL OR expires_at <= clock_timestamp())`

// pruneRows does the same for the rows of NewRow. It deletes those that have no counter, and counts
// none.
const pruneRows Statement = `
WITH page AS MATERIALIZED (
	SELECT key, (SELECT true FROM fencelock_locks l WHERE l.key = r.key) IS NULL AS candidate
	FROM fencelock_rows r ` + nextPage + `
), unused AS MATERIALIZED (
	SELECT r.key FROM fencelock_rows r
	WHERE ` + isCandidate + `
	FOR UPDATE OF r SKIP LOCKED -- a row that is locked is in use
), deleted AS (
	DELETE FROM fencelock_rows r USING unused WHERE r.key = unused.key
)
SELECT 0::bigint, ` + endOfPage

// A statement first reads a page without locking it, and then looks up each candidate by its key.
// For a range of keys, the planner would expect a fixed share of the table. From about two million
// rows on, it would then use JIT compilation for each page, which takes longer than the work.
const nextPage Statement = `WHERE key > decode($1::text, 'hex') ORDER BY key LIMIT 1000`

const isCandidate Statement = `key = ANY (ARRAY(SELECT key FROM page WHERE candidate))`

// endOfPage is null unless the page is full.
const endOfPage Statement = `(SELECT encode(key, 'hex') FROM page ORDER BY key OFFSET 999)`

// pruneQueues forgets the ends of the queues. At worst, somebody who comes now overtakes those who
// are waiting.
const pruneQueues Statement = `DELETE FROM fencelock_queues`

// Prune is pg.Prune. It uses many short statements, so that no name is locked for long. If the server
// ends one because of a timeout, it would probably do so again, so Prune returns the error.
func (d *DB) Prune(ctx context.Context) (total int64, err error) {
	err = d.once(ctx, func(c Conn) error {
		for _, s := range []Statement{pruneLocks, pruneRows} {
			for after := new(string); after != nil; {
				var n int64
				args := []any{*after}
				failure := sqlkit.Retry(ctx, IsConflict, func() error {
					return QueryRow(ctx, c.Unprepared(), d.tables.SQL(s), args, &n, &after)
				})
				if failure != nil {
					return failure
				}
				total += n
			}
		}
		return sqlkit.Retry(ctx, IsConflict, func() error { return c.Exec(ctx, d.tables.SQL(pruneQueues)) })
	})
	if Code(err) == Denied {
		return total, d.explainDeniedPrune(ctx, err)
	}
	return total, Explain(err)
}

// explainDeniedPrune adds the GRANT that the role lacks to denial. It adds nothing if the tables
// are not the cause, or if it cannot find out.
func (d *DB) explainDeniedPrune(ctx context.Context, denial error) error {
	const privileges = "SELECT, UPDATE, DELETE" // FOR UPDATE needs the second
	var role string
	var denied []string
	err := d.once(ctx, func(c Conn) error {
		for _, name := range []table{locksTable, fencesTable, rowsTable, queuesTable} {
			var found string
			args := []any{d.tables.quote(name), privileges}
			if failure := QueryRow(ctx, c.Unprepared(), deniedTable, args, &role, &found); failure != nil {
				return failure
			}
			if found != "" {
				denied = append(denied, found)
			}
		}
		return nil
	})
	if err != nil || len(denied) == 0 {
		return denial
	}
	return fmt.Errorf("%w; %s", denial, adviseGrant(privileges, denied, role))
}

// once runs f on a connection of the pool. After an error the connection is not used again: it may
// be read-only, or in a transaction.
func (d *DB) once(ctx context.Context, f func(Conn) error) error {
	c, err := d.conn(ctx)
	if err != nil {
		return err
	}
	if err = f(c); err != nil {
		c.Discard()
		return err
	}
	c.Release()
	return nil
}
