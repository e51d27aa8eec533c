package sql

import (
	"context"
	"database/sql"
	"net/url"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/pg"
	"github.com/fencelock/fencelock/pg/pgsql"
)

// guarded runs statements in one transaction under the names.
type guarded func(names []string, statements ...string) error

// guardedAccounts has the accounts 1 and 2 behind the trigger of docs/postgres.md. Its pool belongs
// to a role with the grant of that page.
type guardedAccounts struct {
	*testserver.Postgres
	pool *pgxpool.Pool
}

// newGuardedAccounts applies the page's SQL with the edits, which are pairs of an old and a new text.
func newGuardedAccounts(t *testing.T, edits ...string) guardedAccounts {
	server := testserver.SharedPostgres(t).NewDatabase(t)
	owner, err := pgxpool.New(t.Context(), server.URL())
	require.NoError(t, err)
	defer owner.Close()
	require.NoError(t, pg.Migrate(t.Context(), owner))

	// The server is shared, so the role gets the unique name of the database.
	address, err := url.Parse(server.URL())
	require.NoError(t, err)
	role := strings.TrimPrefix(address.Path, "/")
	server.Exec("CREATE ROLE " + role + " LOGIN PASSWORD 'secret'")
	server.Exec(`CREATE TABLE accounts (id bigint PRIMARY KEY, balance bigint NOT NULL, note text);
		INSERT INTO accounts VALUES (1, 0), (2, 0); GRANT ALL ON accounts TO ` + role)
	page := strings.Join(blocks(t, "../../docs/postgres.md", "sql"), "\n")
	for i := 0; i < len(edits); i += 2 {
		require.Contains(t, page, edits[i])
	}
	server.Exec(strings.NewReplacer(append(edits, "TO app;", "TO "+role+";")...).Replace(page))

	address.User = url.UserPassword(role, "secret")
	pool, err := pgxpool.New(t.Context(), address.String())
	require.NoError(t, err)
	t.Cleanup(func() {
		pool.Close()
		server.Exec("DROP OWNED BY " + role + "; DROP ROLE " + role)
	})
	return guardedAccounts{server, pool}
}

// withPgx returns the two ways in package pg. All fenced calls have the same token.
func (a guardedAccounts) withPgx(t *testing.T) (locked, fenced guarded) {
	ctx := testlock.Long(t)
	run := func(statements []string) func(pgx.Tx) error {
		return func(tx pgx.Tx) error {
			return each(statements, func(s string) error { _, err := tx.Exec(ctx, s); return err }, a.unlocked(ctx))
		}
	}
	locked = func(names []string, statements ...string) error {
		return pg.WithTxLocks(ctx, a.pool, names, run(statements))
	}
	fenced = func(names []string, statements ...string) error {
		return pg.WithFences(ctx, a.pool, names, []fencelock.Token{7, 7}[:len(names)], run(statements))
	}
	return locked, fenced
}

// withSQL is withPgx for package pgsql.
func (a guardedAccounts) withSQL(t *testing.T) (locked, fenced guarded) {
	ctx, db := testlock.Long(t), stdlib.OpenDBFromPool(a.pool)
	t.Cleanup(func() { _ = db.Close() })
	run := func(statements []string) func(*sql.Tx) error {
		return func(tx *sql.Tx) error {
			return each(statements, func(s string) error { _, err := tx.ExecContext(ctx, s); return err }, a.unlocked(ctx))
		}
	}
	locked = func(names []string, statements ...string) error {
		return pgsql.WithTxLocks(ctx, db, names, run(statements))
	}
	fenced = func(names []string, statements ...string) error {
		return pgsql.WithFences(ctx, db, names, []fencelock.Token{7, 7}[:len(names)], run(statements))
	}
	return locked, fenced
}

func (a guardedAccounts) unlocked(ctx context.Context) func(statement string) error {
	return func(statement string) error {
		_, err := a.pool.Exec(ctx, statement)
		return err
	}
}

// throughPool marks a statement that is sent through the pool in place of tx.
const throughPool = "/* pool */ "

func each(statements []string, inTx, inPool func(string) error) error {
	for _, statement := range statements {
		run := inTx
		if strings.HasPrefix(statement, throughPool) {
			run = inPool
		}
		if err := run(statement); err != nil {
			return err
		}
	}
	return nil
}

const (
	creditFirst = "UPDATE accounts SET balance = balance + 1 WHERE id = 1"
	creditBoth  = "UPDATE accounts SET balance = balance + 1"
	notHeld     = "this transaction does not hold fencelock/accounts/"
)

var (
	firstAccount = []string{"accounts/1"}
	bothAccounts = []string{"accounts/2", "accounts/1"}
)

func TestTheTriggerAcceptsOnlyWritesUnderTheirLock(t *testing.T) {
	t.Parallel()
	for client, open := range map[string]func(guardedAccounts, *testing.T) (locked, fenced guarded){
		"pg": guardedAccounts.withPgx, "pgsql": guardedAccounts.withSQL,
	} {
		t.Run(client+"/WithTxLock", func(t *testing.T) {
			a := newGuardedAccounts(t)
			locked, fenced := open(a, t)
			require.ErrorContains(t, fenced(firstAccount, creditFirst), notHeld+"1")
			checkTrigger(t, a, locked)
		})
		t.Run(client+"/WithFence", func(t *testing.T) {
			a := newGuardedAccounts(t, "fencelock_locks -- for WithFence: fencelock_fences", "fencelock_fences")
			locked, fenced := open(a, t)
			require.NoError(t, locked(firstAccount, "UPDATE accounts SET note = 'x' WHERE id = 1"))
			checkTrigger(t, a, fenced)
			require.NoError(t, locked(firstAccount, creditFirst), "during a move to leases")
		})
	}
}

func checkTrigger(t *testing.T, a guardedAccounts, way guarded) {
	for range 3 { // a new name, and then an equal token, without and with prepared statements
		require.NoError(t, way(firstAccount, creditFirst))
	}
	require.NoError(t, way(firstAccount, "SAVEPOINT s", creditFirst, "ROLLBACK TO s", creditFirst, "RELEASE s"))
	require.NoError(t, way(bothAccounts, creditBoth))

	unlocked := a.unlocked(testlock.Long(t))
	require.ErrorContains(t, unlocked(creditFirst), notHeld+"1")
	require.ErrorContains(t, unlocked("DELETE FROM accounts WHERE id = 2"), notHeld+"2")
	require.ErrorContains(t, way(firstAccount, throughPool+creditFirst), notHeld+"1")
	require.ErrorContains(t, way([]string{"account/1"}, creditFirst), notHeld+"1")
	require.ErrorContains(t, way(firstAccount, creditBoth), notHeld+"2")
	require.Equal(t, []string{"5", "1"}, a.Strings("SELECT balance FROM accounts ORDER BY id"))

	// A Locker changes the row of the name, but the trigger must still accept the right call.
	locker, err := pg.NewLease(a.pool)
	testlock.Cycle(t, testlock.Open(t, locker, err), firstAccount[0])
	require.NoError(t, way(firstAccount, creditFirst))
}

func TestTheAdviceBelowTheTriggerWorks(t *testing.T) {
	t.Parallel()
	t.Run("a migration skips it", func(t *testing.T) {
		unlocked := newGuardedAccounts(t).unlocked(testlock.Long(t))
		require.NoError(t, unlocked("BEGIN; SET LOCAL app.unguarded = on; "+creditBoth+"; COMMIT"))
		require.ErrorContains(t, unlocked(creditFirst), notHeld)
	})
	t.Run("a warning refuses nothing", func(t *testing.T) {
		require.NoError(t, newGuardedAccounts(t, "RAISE '", "RAISE WARNING '").unlocked(testlock.Long(t))(creditBoth))
	})
	t.Run("inserts and single columns", func(t *testing.T) {
		a := newGuardedAccounts(t, "UPDATE OR DELETE", "UPDATE OF balance OR DELETE OR INSERT")
		unlocked := a.unlocked(testlock.Long(t))
		locked, _ := a.withPgx(t)
		const insert = "INSERT INTO accounts VALUES (3, 0)"
		require.NoError(t, unlocked("UPDATE accounts SET note = 'free'"))
		require.ErrorContains(t, unlocked(creditFirst), notHeld+"1")
		require.ErrorContains(t, unlocked(insert), notHeld+"3")
		require.NoError(t, locked([]string{"accounts/3"}, insert))
	})
}
