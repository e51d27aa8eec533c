package mysql_test

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/mysql"
)

// sessionVariables maps the names of a session's variables to their values.
type sessionVariables map[string]string

// sessionsOf returns the variables of that many connections of db, by their ids.
func sessionsOf(t *testing.T, db *sql.DB, connections int) map[string]sessionVariables {
	t.Helper()
	// These are no settings: the server itself changes them as statements run.
	const query = `SHOW SESSION VARIABLES WHERE Variable_name NOT IN ('timestamp', 'last_insert_id',
		'identity', 'last_gtid', 'rand_seed1', 'rand_seed2', 'warning_count', 'error_count',
		'gtid_executed', 'gtid_binlog_pos', 'gtid_binlog_state', 'gtid_current_pos', 'statement_id')`
	sessions := map[string]sessionVariables{}
	for range connections {
		c, err := db.Conn(long(t))
		require.NoError(t, err)
		defer c.Close() // not before the end, so that the next one is another connection
		rows, err := c.QueryContext(long(t), query)
		require.NoError(t, err)
		variables := sessionVariables{}
		for rows.Next() {
			var name, value string
			require.NoError(t, rows.Scan(&name, &value))
			variables[name] = value
		}
		require.NoError(t, rows.Err())
		require.NoError(t, rows.Close())
		sessions[variables["pseudo_thread_id"]] = variables
	}
	return sessions
}

// poolUser makes calls on db, a pool of the service. Those of other processes go through other.
type poolUser struct {
	*testing.T
	server    *testserver.MySQL
	db, other *sql.DB
	name      string
}

// poolCalls has each call of the package that takes a pool or a transaction of the service.
func poolCalls() map[string]func(poolUser) {
	calls := map[string]func(poolUser){
		"Migrate":             func(u poolUser) { require.NoError(u, mysql.Migrate(long(u), u.db)) },
		"Prune":               poolUser.prunes,
		"NewTokens":           func(u poolUser) { u.takesTokens(mysql.NewTokens) },
		"NewOptimisticTokens": func(u poolUser) { u.takesTokens(mysql.NewOptimisticTokens) },
		"WithFence":           poolUser.fences,
		"TxLock and Admit":    poolUser.guardsItsOwnTransaction,
		"WithTxLock":          poolUser.locksTransactions,
		"WithTxLock, held":    poolUser.findsATransactionLockHeld,
		"lease, given up":     poolUser.givesUpItsFirstAttempt,
	}
	for name, style := range styles {
		calls[name] = func(u poolUser) { u.locks(style) }
		calls[name+", waiter"] = func(u poolUser) { u.waits(style) }
	}
	return calls
}

func (u poolUser) prunes() {
	require.NoError(u, mysql.WithTxLock(long(u), u.other, u.name, nothing))
	const age = `UPDATE fencelock_locks SET token = 1, expires_at = 1
		WHERE lock_key = UNHEX(SHA2(?, 256))`
	u.server.Exec(age, "fencelock/"+u.name)
	pruned, err := mysql.Prune(long(u), u.db)
	require.NoError(u, err)
	require.EqualValues(u, 1, pruned)
}

func (u poolUser) takesTokens(source func(*sql.DB, ...fencelock.Option) (*mysql.Tokens, error)) {
	tokens, err := source(u.db)
	require.NoError(u, err)
	for range 2 { // the name is new, and then known
		require.NoError(u, errorOf(tokens.Next(long(u), u.name)))
	}
}

func (u poolUser) fences() {
	ctx := long(u)
	require.NoError(u, mysql.WithFence(ctx, u.db, u.name, 2, nothing))
	require.ErrorIs(u, mysql.WithFence(ctx, u.db, u.name, 1, nothing), fencelock.ErrStale)
	noRows := func(*sql.Tx) error { return sql.ErrNoRows }
	require.ErrorIs(u, mysql.WithFence(ctx, u.db, u.name, 3, noRows, mysql.Strict()), sql.ErrNoRows)
	names, tokens := []string{u.name, u.name + "2"}, []fencelock.Token{4, 4}
	require.NoError(u, mysql.WithFences(ctx, u.db, names, tokens, nothing, readCommitted))
}

func (u poolUser) guardsItsOwnTransaction() {
	for range 2 {
		tx := beginToLock(u, u.db)
		txLock(u, tx, u.name)
		require.NoError(u, admitIn(long(u), tx, u.name+"2", 1))
		require.ErrorIs(u, mysql.StaleOrMissing(long(u), tx, u.name, 1, "SELECT 2"), fencelock.ErrStale)
		require.NoError(u, tx.Commit())
	}
}

func (u poolUser) locksTransactions() {
	repeatable := mysql.Isolation(sql.LevelRepeatableRead)
	for _, opts := range [][]fencelock.Option{
		nil, {fencelock.Wait(0)}, {fencelock.Wait(time.Hour)}, {fencelock.Wait(time.Hour), repeatable},
	} {
		for _, ctx := range []context.Context{u.Context(), long(u)} { // a deadline sets timeouts
			require.NoError(u, mysql.WithTxLock(ctx, u.db, u.name, nothing, opts...))
			require.NoError(u, mysql.WithTxLocks(ctx, u.db, []string{u.name, u.name + "2"}, nothing, opts...))
		}
	}
}

func (u poolUser) findsATransactionLockHeld() {
	require.NoError(u, mysql.WithTxLock(long(u), u.other, u.name, nothing))
	holder := beginToLock(u, u.other)
	txLock(u, holder, u.name)
	require.ErrorIs(u, mysql.WithTxLock(long(u), u.db, u.name, nothing, fencelock.Wait(0)), fencelock.ErrHeld)
	result := make(chan error, 1)
	go func() { result <- mysql.WithTxLock(u.Context(), u.db, u.name, nothing, fencelock.Wait(time.Hour)) }()
	const running = `SELECT ID FROM information_schema.PROCESSLIST
		WHERE INFO LIKE '%fencelock_rows%' AND ID <> CONNECTION_ID()`
	eventually(u, func() bool { return len(u.server.Strings(running)) > 0 }, "it asks for the row")
	require.NoError(u, holder.Commit())
	require.NoError(u, <-result)
}

func (u poolUser) locks(style constructor) {
	l := open(u, style, u.db)
	lock := acquire(u, l, u.name)
	require.NoError(u, errorOf(l.Status(long(u), u.name)))
	for _, err := range l.List(long(u), u.name) {
		if err != nil {
			require.ErrorContains(u, err, "session locks of MySQL cannot be listed")
		}
	}
	require.NoError(u, errorOf(l.Check(long(u))))
	second, err := l.TryAny(long(u), u.name, u.name+"2")
	require.NoError(u, err)
	release(u, second)
	require.NoError(u, l.Break(long(u), u.name, lock.Token()))
	require.ErrorIs(u, lock.Release(long(u)), fencelock.ErrLost)
	require.NoError(u, l.Close(long(u)))
}

func (u poolUser) waits(style constructor) {
	holder, waiter := open(u, style, u.other), open(u, style, u.db)
	lock := acquire(u, holder, u.name)
	require.ErrorIs(u, errorOf(waiter.TryAcquire(long(u), u.name)), fencelock.ErrHeld)
	result := waitFor(long(u), waiter, u.name)
	const blocked = "SELECT ID FROM information_schema.PROCESSLIST WHERE STATE = 'User lock'"
	eventually(u, func() bool {
		status, err := holder.Status(long(u), u.name)
		return err == nil && status.Waiters == 1 || len(u.server.Strings(blocked)) > 0
	}, "it is in the queue")
	release(u, lock)
	got := <-result
	require.NoError(u, got.err)
	release(u, got.lock)
	require.NoError(u, waiter.Close(long(u)))
}

// The clean-up is then the first statement of the Locker.
func (u poolUser) givesUpItsFirstAttempt() {
	require.NoError(u, mysql.Undo(long(u), open(u, mysql.NewLease, u.db), u.name))
}

// After SET STATEMENT or NOWAIT, MariaDB gives a session the global value of a variable of InnoDB
// if the session had the built-in default. So each DSN differs from its server, once in each way.
func TestEachCallLeavesTheSessionsAsItFoundThem(t *testing.T) {
	t.Parallel()
	s := testserver.StartMySQL(t)
	migrate(t, s)
	unusual := map[string]string{
		"innodb_lock_wait_timeout": "40", "lock_wait_timeout": "41", "wait_timeout": "420",
		"net_read_timeout": "43", "net_write_timeout": "44", "sql_safe_updates": "1",
		"sql_select_limit": "4500",
	}
	if s.IsMariaDB() {
		unusual["idle_transaction_timeout"] = "460"
		unusual["idle_readonly_transaction_timeout"] = "470"
		unusual["idle_write_transaction_timeout"] = "480"
		unusual["max_statement_time"] = "490"
	} else {
		unusual["max_execution_time"] = "490000"
	}
	if hasSnapshotIsolation(s) {
		unusual["innodb_snapshot_isolation"] = s.Strings("SELECT 1 - @@innodb_snapshot_isolation")[0]
	}
	usual := map[string]string{}
	for name := range unusual {
		usual[name] = s.Strings("SELECT @@global." + name)[0]
	}
	for i, values := range []struct{ server, dsn map[string]string }{{usual, unusual}, {unusual, usual}} {
		var dsn []string
		for name := range unusual {
			s.Exec(fmt.Sprintf("SET GLOBAL %s = %s", name, values.server[name]))
			dsn = append(dsn, name+"="+values.dsn[name])
		}
		for what, call := range poolCalls() {
			t.Run(fmt.Sprintf("%s, DSN %d", what, i), func(t *testing.T) {
				const connections = 6
				db := dial(t, s.DSN(), params(strings.Join(dsn, "&")))
				db.SetConnMaxIdleTime(0)
				before := sessionsOf(t, db, connections)
				call(poolUser{t, s, db, dial(t, s.DSN()), t.Name()})
				requireSameSessions(t, before, sessionsOf(t, db, connections))
			})
		}
	}
}

// requireSameSessions allows for connections that a call has closed, as session locks do.
func requireSameSessions(t *testing.T, before, after map[string]sessionVariables) {
	t.Helper()
	compared := 0
	for id, old := range before {
		if now, stillOpen := after[id]; stillOpen {
			compared++
			for name := range old {
				assert.Equal(t, old[name], now[name], name)
			}
		}
	}
	require.NotZero(t, compared)
}
