package testpg

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/pg"
)

const showPort = "SELECT current_setting('port')"

// pinReads is the setting of Pgpool-II that our page advises.
const pinReads = "disable_load_balance_on_write = 'trans_transaction'"

// Pgpool-II begins each transaction on both servers, and chooses one for each SELECT. A read from
// the standby could miss what the previous holder has written.
func (c Client) staysOnThePrimaryBehindPgpool(t *testing.T, _ *testserver.Postgres) {
	skipIfShort(t)
	pair := testserver.PostgresPair(t)
	pooled := testserver.Pgpool(t, pair)
	for _, tables := range []string{"missing", "up to date"} {
		require.NoError(t, c.Migrate(testlock.Long(t), pooled), "the tables are "+tables)
	}
	createTables(t, pair.Primary)
	pair.WaitSynced()
	const listed = "write_function_list = 'nextval,setval'" // then set_config counts as a read
	for name, settings := range map[string][]string{
		"defaults":            nil,
		"write_function_list": {listed},
		"allow_sql_comments":  {listed, "allow_sql_comments = on"},
	} {
		t.Run(name, func(t *testing.T) {
			if c.NeedsPgpoolSetting {
				settings = append(settings, pinReads)
			}
			url := testserver.Pgpool(t, pair, settings...)
			plain, err := pgx.Connect(t.Context(), url)
			require.NoError(t, err)
			defer func() { _ = plain.Close(t.Context()) }()
			var balanced string
			require.NoError(t, plain.QueryRow(t.Context(), showPort).Scan(&balanced))
			require.Equal(t, pair.Standby.Strings(showPort)[0], balanced, "other reads go to the standby")

			with := c.open(t, url)
			eachOutcomeOnPair(t, pair, with, "10s")
			eachOutcomeOnPair(t, pair, with, "10s", c.Serializable)
			eachOutcomeOnPair(t, pair, with, "0", pg.IdleTimeout(0))
		})
	}
	t.Run("Check", func(t *testing.T) { c.Lease.namesTheSettingOfPgpool(t, pair) })
}

// With its default, Pgpool-II 4.3 balances the reads again after ROLLBACK TO.
func (c Client) aLaggingStandbyLosesNoUpdate(t *testing.T, _ *testserver.Postgres) {
	skipIfShort(t)
	pair := testserver.PostgresPair(t)
	createTables(t, pair.Primary)
	pair.Primary.ExecAsOwner("CREATE TABLE counter AS SELECT 0 AS n")
	pair.WaitSynced()
	pair.Standby.Exec("SELECT pg_wal_replay_pause()")
	increment := func(q Query) error {
		if err := recoverFromError(q); err != nil {
			return err
		}
		n, err := q("SELECT n::text FROM counter")
		if err != nil {
			return err
		}
		return statements("UPDATE counter SET n = " + n + " + 1")(q)
	}
	confirmed := 0
	for _, setting := range []string{"", pinReads, "disable_load_balance_on_write = 'always'", "load_balance_mode = off"} {
		with := c.open(t, testserver.Pgpool(t, pair, setting))
		require.NoError(t, with(testlock.Long(t), "x", 5, increment, c.Serializable), "it is never balanced")
		confirmed++
		for range 3 {
			err := with(testlock.Long(t), "x", 5, increment)
			if err == nil {
				confirmed++
			} else {
				require.True(t, setting == "" && c.NeedsPgpoolSetting, "%s: %v", setting, err)
				require.ErrorContains(t, err, "disable_load_balance_on_write")
				require.NotErrorIs(t, err, pg.ErrCommitUnknown)
				requireOutdated(t, with(testlock.Long(t), "x", 5, absent), "it may have read from the standby")
			}
			require.Equal(t, []string{strconv.Itoa(confirmed)}, pair.Primary.Strings("SELECT n FROM counter"), setting)
		}
	}
}

// eachOutcomeOnPair ends a transaction in each way. idle is the timeout that opts lead to.
func eachOutcomeOnPair(t *testing.T, pair *testserver.PGPair, with WithFence, idle string, opts ...fencelock.Option) {
	pair.Primary.Exec("DELETE FROM log")
	run := func(token fencelock.Token, fn func(Query) error, more ...fencelock.Option) error {
		err := with(testlock.Long(t), "x", token, fn, append(more, opts...)...)
		testlock.Eventually(t, func() bool {
			const open = "SELECT pid FROM pg_stat_activity WHERE state LIKE 'idle in transaction%'"
			return len(pair.Primary.Strings(open))+len(pair.Standby.Strings(open)) == 0
		}, "the transaction ends on both servers")
		return err
	}
	require.NoError(t, run(5, func(q Query) error {
		got, err := q(showPort + " || ' ' || current_setting('idle_in_transaction_session_timeout')")
		require.Equal(t, pair.Primary.Strings(showPort)[0]+" "+idle, got)
		return err
	}))
	const undone, kept = "INSERT INTO log VALUES ('undone')", "INSERT INTO log VALUES ('kept')"
	require.NoError(t, run(5, statements("SAVEPOINT a", undone, "ROLLBACK TO a", "SAVEPOINT b", kept, "RELEASE b")))
	require.NoError(t, run(5, recoverFromError))
	require.ErrorIs(t, run(4, statements(undone)), fencelock.ErrStale)
	require.Same(t, errAbsent, with(testlock.Long(t), "absent", 6, absent, opts...))
	require.ErrorIs(t, with(testlock.Long(t), "absent", 5, absent, opts...), fencelock.ErrStale)
	require.ErrorIs(t, run(5, func(Query) error { return assert.AnError }), assert.AnError)
	require.ErrorContains(t, run(5, statements(undone), pg.TablePrefix("missing_")), "Migrate")
	require.ErrorContains(t, run(5, statements("ROLLBACK", "BEGIN", undone)), "has ended the transaction")
	require.ErrorContains(t, run(5, statements("ROLLBACK", "BEGIN")), "has ended the transaction")
	require.Equal(t, []string{"kept"}, entries(pair.Primary))
}

func (open Open) namesTheSettingOfPgpool(t *testing.T, pair *testserver.PGPair) {
	open.check(t, pair.Primary.URL()).Require(t, "pooler", ok)
	all := open.check(t, testserver.Pgpool(t, pair))
	require.NotContains(t, fmt.Sprint(all), string(failure), "a service that runs today still starts")
	level := all.Levels()["pooler"]
	require.Contains(t, []fencelock.Level{warning, unknown}, level)
	all.Require(t, "pooler", level, "disable_load_balance_on_write")
}

func (open Open) asksForPgpoolOnlyIfThereMayBeAStandby(t *testing.T) {
	skipIfShort(t)
	db := testserver.StartPostgres(t)
	createTables(t, db)
	logged := func() int {
		open.check(t, db.URL()).Require(t, "pooler", ok)
		return strings.Count(db.Log(), `unrecognized configuration parameter "pool_version"`)
	}
	require.Zero(t, logged())
	db.Exec("SELECT pg_create_physical_replication_slot('absent')")
	require.Equal(t, 1, logged())
}
