// Package testpg has the PostgreSQL tests that run once for each client: pgx, and database/sql with
// pgx's stdlib and with lib/pq. The module examples keeps that driver out of the root module.
package testpg

import (
	"context"
	"database/sql/driver"
	"errors"
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/locktest"
	"github.com/fencelock/fencelock/pg"
)

// Query runs a statement in the transaction. It returns the only column of the last row, if any.
type Query func(sql string) (string, error)

// WithFence is the WithFence of a client, bound to its pool.
type WithFence func(ctx context.Context, name string, token fencelock.Token, fn func(Query) error, opts ...fencelock.Option) error

// Client is a way to reach PostgreSQL.
type Client struct {
	// Open returns WithFence on a pool of one connection, so a call hangs if the one before it has
	// not returned the connection.
	Open func(url string) (_ WithFence, closePool func(), _ error)

	Lease Open

	// Migrate and Prune call these functions on a pool of their own.
	Migrate, Prune func(ctx context.Context, url string) error

	Serializable fencelock.Option
	Pooler       string // the URL parameter that the client needs behind PgBouncer, with its &
	Direct       string // the one with which it sends each statement in one round trip otherwise

	// NeedsPgpoolSetting says that the client cannot see a rollback to a savepoint, so that it refuses
	// a Pgpool-II with the default of disable_load_balance_on_write.
	NeedsPgpoolSetting bool

	// JobRoundTrips is what it takes to acquire a lease, run one statement in WithFence, and release.
	JobRoundTrips int
}

func (c Client) open(t *testing.T, url string) WithFence {
	with, closePool, err := c.Open(url)
	require.NoError(t, err)
	t.Cleanup(closePool)
	return with
}

// newDatabase returns a database with the tables of fencelock, and an empty table log.
func newDatabase(t testing.TB) *testserver.Postgres {
	db := testserver.SharedPostgres(t).NewDatabase(t)
	createTables(t, db)
	return db
}

func createTables(t testing.TB, db *testserver.Postgres) {
	ddl, err := pg.DDL()
	require.NoError(t, err)
	db.ExecAsOwner(ddl + "; CREATE TABLE log (entry text UNIQUE DEFERRABLE INITIALLY DEFERRED)")
}

func write(entry string) func(Query) error {
	return func(q Query) error {
		_, err := q("INSERT INTO log VALUES ('" + entry + "')")
		return err
	}
}

func entries(db *testserver.Postgres) []string {
	return db.Strings("SELECT entry FROM log ORDER BY entry")
}

// RunWithFence tests the WithFence of a client. TestMain must call [Client.RegisterWorker].
func RunWithFence(t *testing.T, c Client) {
	for name, test := range map[string]func(*testing.T, *testserver.Postgres){
		"OnlyASuccessfulCallOfTheNewestHolderWrites": c.onlyASuccessfulCallWrites,
		"OptionsApplyToOneTransaction":               c.optionsApplyToOneTransaction,
		"ALostReplyToCommitIsReportedAsUnknown":      c.aLostReplyIsUnknown,
		"AFatalErrorAfterTheCommitIsNoRollback":      c.aFatalErrorAfterTheCommitIsNoRollback,
		"AnEarlyTransactionTimeoutIsARollback":       c.anEarlyTransactionTimeoutIsARollback,
		"AReadOnlyConnectionLeavesThePool":           c.aReadOnlyConnectionLeaves,
		"AStoppedHolderDoesNotBlockItsSuccessor":     c.aStoppedHolderDoesNotBlock,
		"StaysOnThePrimaryBehindPgpool":              c.staysOnThePrimaryBehindPgpool,
		"ALaggingStandbyLosesNoUpdate":               c.aLaggingStandbyLosesNoUpdate,
		"EachRequestFailsInTurn":                     c.eachRequestFailsInTurn,
		"OthersCommitAfterTheRollback":               c.othersCommitAfterTheRollback,
		"ATxLockCommitsAfterTheRollback":             c.aTxLockCommitsAfterTheRollback,
		"OtherReadersGetALoudError":                  c.otherReadersGetALoudError,
		"MigrateNeedsPLpgSQLOnlyForADataAPI":         c.migrateNeedsPLpgSQLOnlyForADataAPI,
		"ReadersOfASharedLockKeepTheirError":         c.readersKeepTheirError,
		"EachRequestOfAReaderFailsInTurn":            c.eachRequestOfAReaderFails,
		"AnErrorLikeADisconnectIsFenced":             c.anErrorLikeADisconnectIsFenced,
		"AnErrorSurvivesACrash":                      c.anErrorSurvivesACrash,
		"AnErrorSurvivesAFailover":                   c.anErrorSurvivesAFailover,
		"TheJobTakesFewRoundTrips":                   c.theJobTakesFewRoundTrips,
		"AnotherTransactionIsNotCommitted":           c.anotherTransactionIsNotCommitted,
		"AStaleTokenKeepsTheConnection":              c.aStaleTokenKeepsTheConnection,
		"AnIdleTransactionIsReportedAsSuch":          c.anIdleTransactionIsReportedAsSuch,
		"AResetDoesNotEndTheTransaction":             c.aResetDoesNotEndTheTransaction,
		"AStaleTokenIsNamedAfterASlowRollback":       c.aStaleTokenIsNamedAfterASlowRollback,
		"OnlyTheAdmittedTransactionCommits":          c.onlyTheAdmittedTransactionCommits,
		"NewTablesAreClosedToADataAPI":               c.newTablesAreClosedToADataAPI,
		"OldTablesAreClosedToADataAPI":               c.oldTablesAreClosedToADataAPI,
		"ARestrictedRoleCommits":                     c.aRestrictedRoleCommits,
		"AnIndexIsBuiltMeanwhile":                    c.anIndexIsBuiltMeanwhile,
		"ASuppressedRowAdmitsNothing":                c.aSuppressedRowAdmitsNothing,
		"TheSettingsOfTheSessionApply":               c.theSettingsOfTheSessionApply,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := testserver.EmptyPostgres(t)
			createTables(t, db)
			test(t, db)
		})
	}
}

func (c Client) onlyASuccessfulCallWrites(t *testing.T, db *testserver.Postgres) {
	ctx, with := t.Context(), c.open(t, db.URL())
	require.NoError(t, with(ctx, "x", 5, write("first")))
	err := with(ctx, "x", 4, func(Query) error { panic("a stale holder must not even read") })
	require.Equal(t, &fencelock.StaleError{Name: "x", Have: 4, Want: 5}, err)

	after := func(then func(Query) error) func(Query) error {
		return func(q Query) error { return errors.Join(write("undone")(q), then(q)) }
	}
	errWork := errors.New("the work has failed")
	require.ErrorIs(t, with(ctx, "x", 6, after(func(Query) error { return errWork })), errWork)
	require.PanicsWithValue(t, errWork, func() { _ = with(ctx, "x", 9, after(func(Query) error { panic(errWork) })) })

	cancelled, cancel := context.WithCancel(ctx)
	defer cancel()
	err = with(cancelled, "x", 9, after(func(Query) error { cancel(); return nil }))
	require.ErrorIs(t, err, context.Canceled)
	require.NotErrorIs(t, err, pg.ErrCommitUnknown)

	for want, statement := range map[string]string{
		"current transaction is aborted": "SELECT (1 / 0)::text",
		"has ended the transaction":      "ROLLBACK",
		"duplicate key":                  "INSERT INTO log VALUES ('first')", // noticed at COMMIT
	} {
		err = with(ctx, "x", 9, after(func(q Query) error { _, _ = q(statement); return nil }))
		require.ErrorContains(t, err, want)
		require.NotErrorIs(t, err, pg.ErrCommitUnknown)
	}

	require.Equal(t, &fencelock.StaleError{Name: "x", Have: 5, Want: 6}, with(ctx, "x", 5, write("late")))
	require.NoError(t, with(ctx, "x", 6, write("second")))
	require.Equal(t, []string{"first", "second"}, entries(db))
}

type fenceFunc func(context.Context, string, fencelock.Token) error

func (f fenceFunc) Admit(ctx context.Context, name string, t fencelock.Token) error {
	return f(ctx, name, t)
}

func (c Client) optionsApplyToOneTransaction(t *testing.T, db *testserver.Postgres) {
	ctx, with := t.Context(), c.open(t, db.URL())
	show := func(setting string, opts ...fencelock.Option) (value string) {
		require.NoError(t, with(ctx, "x", 1, func(q Query) (err error) {
			value, err = q("SHOW " + setting)
			return err
		}, opts...))
		return value
	}
	const idle = "idle_in_transaction_session_timeout"
	require.Equal(t, "10s", show(idle))
	require.Equal(t, "24d", show(idle, pg.IdleTimeout(24*24*time.Hour)))
	require.Equal(t, "60001ms", show(idle, pg.IdleTimeout(time.Minute+1)), "rounded up, because 0 would mean no limit")
	require.Equal(t, "0", show(idle, pg.IdleTimeout(0)), "nothing stays on the connection")
	require.Equal(t, "0", show("lock_timeout"), "the limit of Admit does not apply to the function")
	require.Equal(t, "serializable", show("transaction_isolation", c.Serializable))
	require.Equal(t, "read committed", show("transaction_isolation"))

	require.NoError(t, with(ctx, "x", 2, write("once"), pg.Strict()))
	require.ErrorIs(t, with(ctx, "x", 2, write("twice"), pg.Strict()), fencelock.ErrStale)
	require.NoError(t, with(ctx, "x", 1, write("other"), fencelock.Prefix("other/")))
	require.ErrorContains(t, with(ctx, "x", 3, write("nowhere"), pg.TablePrefix("missing_")), "Migrate")

	offline := c.open(t, db.Via(cutProxy(t, db).Addr())) // the arguments are checked before anything is sent
	require.ErrorContains(t, offline(ctx, "", 1, write("")), "empty")
	require.ErrorContains(t, offline(ctx, "x", 0, write("")), "token")
	require.ErrorContains(t, offline(ctx, "x", 1, write(""), pg.IdleTimeout(-1)), "IdleTimeout(-1ns)")
	require.ErrorContains(t, offline(ctx, "x", 1, write(""), pg.IdleTimeout(25*24*time.Hour)), "IdleTimeout(600h")
	require.ErrorContains(t, offline(ctx, "x", 1, write(""), fencelock.TTL(time.Second)), "TTL")
	require.ErrorContains(t, offline(ctx, "x", 1, write("")), "cannot begin")

	locktest.RunFence(t, func(testing.TB) fencelock.Fence {
		own := c.open(t, db.URL())
		return fenceFunc(func(ctx context.Context, name string, token fencelock.Token) error {
			return own(ctx, name, token, func(Query) error { return nil })
		})
	})
}

func (c Client) theSettingsOfTheSessionApply(t *testing.T, db *testserver.Postgres) {
	with := c.open(t, db.URL())
	show := func(opts ...fencelock.Option) (values string) {
		require.NoError(t, with(t.Context(), "x", 1, func(q Query) (err error) {
			values, err = q(`SELECT concat_ws(' ', current_setting('lock_timeout'),
				current_setting('idle_in_transaction_session_timeout'), current_setting('tcp_user_timeout'))`)
			return err
		}, opts...))
		return values
	}
	require.NoError(t, with(t.Context(), "x", 1, statements("SET lock_timeout = '1h'",
		"SET idle_in_transaction_session_timeout = '2h'", "SET tcp_user_timeout = 7000",
		`SELECT set_config('standard_conforming_strings', 'off', false) -- PostgreSQL 19 refuses that
		WHERE current_setting('server_version_num')::int < 190000`)))
	if runtime.GOOS == "linux" { // elsewhere, the server has no tcp_user_timeout
		require.Equal(t, "1h 10s 10000", show())
		require.Equal(t, "1h 1min 60000", show(pg.IdleTimeout(time.Minute)))
		require.Equal(t, "1h 2h 7000", show(pg.IdleTimeout(0)))
	}
	require.Equal(t, []string{"t"}, db.Strings("SELECT key = sha256('fencelock/x') FROM fencelock_fences"))
}

func cutProxy(t testing.TB, db *testserver.Postgres) *testserver.Proxy {
	p := testserver.NewProxy(t, db.Addr())
	p.Cut()
	return p
}

// awaitStatement waits until the server runs a statement that begins with the text.
func awaitStatement(t *testing.T, db *testserver.Postgres, text string) {
	testlock.Eventually(t, func() bool {
		return len(db.Strings("SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND state = 'active' AND query ILIKE '"+text+"%'")) > 0
	}, "the server runs "+text)
}

func (c Client) aLostReplyIsUnknown(t *testing.T, db *testserver.Postgres) {
	// COMMIT lasts until the gate has a row.
	db.Exec(`CREATE TABLE gate ();
		CREATE FUNCTION wait() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$ BEGIN
			WHILE NOT EXISTS (SELECT FROM gate) LOOP PERFORM pg_sleep(0.02); END LOOP;
			RETURN NULL;
		END $$;
		CREATE CONSTRAINT TRIGGER slow AFTER INSERT ON log DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION wait()`)
	proxy := testserver.NewProxy(t, db.Addr())
	with, result := c.open(t, db.Via(proxy.Addr())), make(chan error, 1)
	go func() { result <- with(t.Context(), "x", 1, write("once"), pg.Strict()) }()
	testlock.Eventually(t, func() bool {
		return len(db.Strings("SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'PgSleep'")) > 0
	}, "the server runs COMMIT")
	proxy.Cut()
	err := <-result
	db.Exec("INSERT INTO gate DEFAULT VALUES")
	require.ErrorIs(t, err, pg.ErrCommitUnknown)
	require.NotErrorIs(t, err, driver.ErrBadConn, "that would invite a retry")

	require.ErrorIs(t, c.open(t, db.URL())(t.Context(), "x", 1, write("twice"), pg.Strict()), fencelock.ErrStale)
	require.Equal(t, []string{"once"}, entries(db))
}

// A former primary answers like this after a failover.
func (c Client) aReadOnlyConnectionLeaves(t *testing.T, db *testserver.Postgres) {
	db.Exec(`CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
			IF NEW.claimed = 2 THEN RAISE read_only_sql_transaction; END IF;
			RETURN NEW;
		END $$;
		CREATE TRIGGER standby BEFORE INSERT ON fencelock_fences FOR EACH ROW EXECUTE FUNCTION refuse()`)
	with := c.open(t, db.URL())
	session := func(token fencelock.Token) (pid string) {
		require.NoError(t, with(t.Context(), "x", token, func(q Query) (err error) {
			pid, err = q("SELECT pg_backend_pid()::text")
			return err
		}))
		return pid
	}
	before := session(1)
	require.Equal(t, before, session(1))
	require.ErrorContains(t, with(t.Context(), "x", 2, write("")), "connect to the primary")
	require.NotEqual(t, before, session(3))
}
