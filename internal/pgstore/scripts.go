package pgstore

import (
	"context"
	"encoding/hex"
	"strconv"
	"strings"
	"time"

	"github.com/fencelock/fencelock/internal/sqlkit"
)

// This file lets the fence of WithFence travel with BEGIN and COMMIT, for a client that can replace
// these with scripts. That saves three of the eight round trips of a job.
//
//	clearMark; BEGIN; limitIdle; limitWait; upsert; requireMark    fn    requireEither; COMMIT
//
// A script has no parameters and no results. So upsert gets its values as digits, and requireMark
// answers with an error. The server plans a script anew in each call, so it does not use the long
// statement [admit], which costs twice as much as these small ones.
//
// The ID of the transaction would show that the function has not begun another one, but a script
// cannot tell it to us. So the transaction gets two marks that end with it. The first is the
// setting fencelock.admitted, which RESET ALL removes. The second is a RowShareLock on the view
// pg_cursors, which no program has a reason to take. A lock that reading takes, or one on the table
// of the fences, would not do, because the function may take it again after COMMIT AND CHAIN. An
// open cursor would keep a snapshot.

const unmarked = "fencelock: the token is stale, or this is not its transaction"

// clearMark comes before BEGIN, which then takes over the implicit transaction of the script.
// Pgpool-II judges a script by its first statement. If that were BEGIN, version 4.3 would miss the
// write, and send the function's reads to a standby, outside the transaction.
const clearMark = `SET LOCAL fencelock.admitted = '` + unmarked + `'`

// limitIdle sets the two timeouts that [admit] explains to $1 milliseconds.
const limitIdle Statement = ` SET LOCAL idle_in_transaction_session_timeout = $1; SET LOCAL tcp_user_timeout = $1;`

// limitWait saves lock_timeout, and sets it to $1 milliseconds unless it is shorter. It also takes
// the second mark: the server locks the view but does not read it, so that needs no privilege.
const limitWait Statement = `
WITH mark AS (SELECT FROM pg_catalog.pg_cursors FOR SHARE)
SELECT CASE WHEN nullif(set_config('fencelock.lock_timeout', current_setting('lock_timeout'), true), '0')::interval <= '$1 ms'
	THEN NULL ELSE set_config('lock_timeout', '$1', true) END;`

// upsert has the rules of [admit]. It sets the first mark only if the server has written the row,
// so a trigger that suppresses the row refuses the token.
//
// $1 key and $2 label, both in hex, $3 token, $4 written for a new row, $5 the rule for an old row
const upsert Statement = `
INSERT INTO fencelock_fences AS f (key, name, claimed, written)
VALUES (E'\\x$1', convert_from(E'\\x$2', 'UTF8'), $3, $4) ON CONFLICT (key) DO UPDATE $5
RETURNING set_config('fencelock.admitted', '1', true);`

// The rules of upsert for the token $1, without and with Strict.
const plainRule Statement = `SET claimed = $1 WHERE f.claimed <= $1`
const strictRule Statement = `SET claimed = $1, written = $1 WHERE f.claimed <= $1 AND f.written < $1`

// requireMark fails if the first mark still has the text of clearMark, and restores lock_timeout.
// A cast raises the error, because a role may lack the privilege for a DO block.
const requireMark = `
SELECT current_setting('fencelock.admitted')::int, set_config('lock_timeout', current_setting('fencelock.lock_timeout'), true)`

// hasEither is true if this transaction has one of the marks. Otherwise it is false.
//
// pg_lock_status copies the server's whole table of locks, and a role may lack the privilege for it.
// The server would check that privilege even for a subquery that it never runs. So the query is a
// string, which ts_rewrite runs only if the first mark is gone; a row turns "no" into "yes". DO and
// query_to_xml also run strings, but operators are more likely to have revoked those.
const hasEither Statement = `CASE current_setting('fencelock.admitted', true) WHEN '1' THEN true ELSE
	'yes' = ts_rewrite('no', 'SELECT ''no''::tsquery, ''yes''::tsquery FROM pg_lock_status()
		WHERE relation = ''pg_catalog.pg_cursors''::regclass AND mode = ''RowShareLock'' AND pid = pg_backend_pid()') END`

// requireEither fails like requireMark unless hasEither is true. readEither returns whether it is.
const requireEither = `SELECT (CASE WHEN ` + hasEither + ` THEN '1' ELSE '` + unmarked + `' END)::int`
const readEither = `SELECT ` + hasEither

// isUnmarked reports whether err is that of requireMark or requireEither.
func isUnmarked(err error) bool {
	const invalidText = "22P02"
	return Code(err) == invalidText && strings.Contains(err.Error(), unmarked)
}

// Scripts returns what to send instead of BEGIN and COMMIT. level is an isolation level in SQL, or
// empty.
func (f FencedTx) Scripts(level string) (begin, commit string) {
	if level != "" {
		level = " ISOLATION LEVEL " + level
	}
	begin = clearMark + "; BEGIN" + level + ";"
	wait, idle := f.fence.limits()
	if idle > 0 {
		begin += inline(limitIdle, strconv.FormatInt(idle, 10))
	}
	key, token := f.fence.Prefix+f.name, strconv.FormatInt(int64(f.token), 10)
	written, rule := "'0'", plainRule
	if f.fence.Strict {
		written, rule = token, strictRule
	}
	admission := inline(upsert, HexKey(key), hex.EncodeToString([]byte(sqlkit.Label(key))), token, written, inline(rule, token))
	// The names of the tables come last, because they may contain a $.
	begin += inline(limitWait, strconv.FormatInt(wait, 10)) + f.fence.Tables.names.Replace(admission) + requireMark
	return begin, string(requireEither + "; COMMIT")
}

// inline replaces the parameters $1 to $9 of a statement with values.
func inline(s Statement, values ...string) string {
	var text strings.Builder
	text.Grow(2 * len(s))
	for rest := string(s); ; {
		before, after, found := strings.Cut(rest, "$")
		text.WriteString(before)
		if !found {
			return text.String()
		}
		text.WriteString(values[after[0]-'1'])
		rest = after[1:]
	}
}

// BeginFailed returns the error for the caller after the first script has failed. It returns nil if
// the fence has refused the token. Then [FencedTx.Run] finds out why, in a new transaction.
func (f FencedTx) BeginFailed(ctx context.Context, err error) error {
	switch {
	case isUnmarked(err):
		return nil
	case Code(err) == "":
		return f.Failed(ctx, "begin", err)
	}
	return withContext(ctx, admissionFailed(f.name, err))
}

// ScriptedTx is a transaction that has begun with the first of [FencedTx.Scripts], and whose Commit
// sends the second.
type ScriptedTx interface {
	Tx

	// IsReady reports whether, by the server's last reply, the connection is in a transaction that
	// has not failed, and whether it can send a request.
	IsReady() bool
}

// RunScripted is [FencedTx.Run] for a transaction that has been admitted.
func (f FencedTx) RunScripted(ctx context.Context, tx ScriptedTx, fn func() error) error {
	defer func() { _ = Rollback(ctx, tx.Rollback) }()
	if err := f.call(ctx, tx, fn); err != nil {
		return err
	}
	// If the transaction may be over, we ask first. Once COMMIT is sent, a connection that has ended
	// means an unknown outcome. Without an idle time of ours, the server may have any.
	if !tx.IsReady() || time.Since(f.began) >= f.fence.idle/2 {
		if err := f.checkSame(ctx, tx, readEither); err != nil {
			return err
		}
	}
	return f.commit(ctx, tx)
}
