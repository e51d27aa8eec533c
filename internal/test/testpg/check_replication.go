package testpg

import (
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// awaitSenders waits until the primary streams to these, such as "walreceiver|sync".
func awaitSenders(t testing.TB, primary *testserver.Postgres, want ...string) {
	t.Helper()
	testlock.Eventually(t, func() bool {
		return slices.Equal(want, primary.Strings("SELECT application_name, sync_state FROM pg_stat_replication ORDER BY 1"))
	}, fmt.Sprint("the primary streams to ", want))
}

func (open Open) fixesOfFailoverLast(t *testing.T) {
	pair := testserver.PostgresPair(t, "cluster_name=15/main") // as on Debian; it is the standby's name
	primary := pair.Primary
	createTables(t, primary)
	requireIntact := addForeignData(t, primary)
	primary.Exec("ALTER DATABASE fencelock SET synchronous_commit = local")
	f := open.check(t, primary.URL()).Require(t, "failover", warning, "15/main", "every client")
	steps := testserver.Steps(t, f.Fix)
	last := len(steps) - 1
	follow(primary, "15/main", steps[:last]...)
	awaitSenders(t, primary, "15/main|sync")
	f = open.check(t, primary.URL()).Require(t, "failover", warning, "synchronous_commit = local")
	follow(primary, "15/main", testserver.Steps(t, f.Fix)[last])
	if testing.Short() {
		return
	}
	primary.Restart()
	awaitSenders(t, primary, "15/main|sync")
	requireIntact()
	open.check(t, primary.URL()).Require(t, "failover", ok, "commits wait")

	pair.WaitSynced()
	all := open.check(t, pair.Standby.URL())
	all.Require(t, "read-only", failure, "primary")
	all.RequireOnly(t, "failure read-only", "unknown trial")

	pair.Link.Cut()
	awaitSenders(t, primary)
	all = open.check(t, primary.URL())
	steps = testserver.Steps(t, all.Require(t, "failover", failure, "15/main", "hangs").Fix)
	all.Require(t, "trial", unknown, "failover")

	require.Equal(t, []string{"t"}, follow(pair.Standby, "", steps[0]), "it has not been promoted")
	pair.Standby.Kill()
	follow(primary, "", steps[1:]...)
	awaitSetting(t, primary, "synchronous_standby_names", "")
	primary.Restart()
	requireIntact()
	primary.Exec("SELECT pg_create_physical_replication_slot('absent')")
	open.check(t, primary.URL()).Require(t, "failover", unknown, "absent")
}

func (open Open) asksFirstWhetherTheStandbyWasPromoted(t *testing.T) {
	skipIfShort(t)
	pair := testserver.PostgresPair(t)
	createTables(t, pair.Primary)
	setSystem(t, pair.Primary, "synchronous_standby_names", "walreceiver")
	pair.WaitSynced()
	pair.Promote()
	awaitSenders(t, pair.Primary)
	f := open.check(t, pair.Primary.URL()).Require(t, "failover", failure, "fix: first find out whether a standby was promoted in place of this server")
	require.Equal(t, []string{"f"}, follow(pair.Standby, "", testserver.Steps(t, f.Fix)[0]))
	open.check(t, pair.Standby.URL()).Require(t, "trial", ok)

	// A new primary that has inherited the setting gets the same finding, and must keep running.
	setSystem(t, pair.Standby, "synchronous_standby_names", "walreceiver")
	f = open.check(t, pair.Standby.URL()).Require(t, "failover", failure, "if this server is the new primary, keep it running")
	follow(pair.Standby, "", testserver.Steps(t, f.Fix)[1:]...)
	awaitSetting(t, pair.Standby, "synchronous_standby_names", "")
	open.check(t, pair.Standby.URL()).Require(t, "trial", ok)
}

func (open Open) findsSeveralStandbys(t *testing.T) {
	skipIfShort(t)
	primary := testserver.PostgresPair(t).Primary
	createTables(t, primary)
	setSystem(t, primary, "synchronous_standby_names", "walreceiver")
	// A replication connection stands in for a second standby.
	second, err := pgx.Connect(t.Context(), strings.Replace(primary.URL(), "fencelock@", "postgres@", 1)+"&replication=database&application_name=second")
	require.NoError(t, err)
	defer func() { _ = second.Close(t.Context()) }()
	l := open(t, primary.URL())
	testlock.Check(t, l).Require(t, "failover", warning, `("second", "walreceiver")`)
	setSystem(t, primary, "synchronous_standby_names", `ANY 1 (WalReceiver, "second")`)
	testlock.Check(t, l).Require(t, "failover", unknown, "2 standbys")
	setSystem(t, primary, "synchronous_standby_names", "2 (walreceiver, third)")
	testlock.Check(t, l).Require(t, "failover", failure, "third")
}

func (open Open) findsALogicalConsumer(t *testing.T) {
	skipIfShort(t)
	pair, subscriber := testserver.PostgresPair(t, "wal_level=logical"), testserver.StartPostgres(t)
	primary := pair.Primary
	createTables(t, primary)
	createTables(t, subscriber)
	pair.Link.Cut() // so that the consumer connects first
	awaitSenders(t, primary)
	_, port, err := net.SplitHostPort(primary.Addr())
	require.NoError(t, err)
	primary.Exec("CREATE PUBLICATION locks FOR TABLE fencelock_locks")
	subscriber.Exec("CREATE SUBSCRIPTION consumer CONNECTION 'host=127.0.0.1 user=postgres dbname=fencelock port=" + port +
		"' PUBLICATION locks WITH (copy_data = false)")

	all := open.check(t, subscriber.URL())
	require.Empty(t, subscriber.Strings("SELECT name FROM fencelock_locks"), "the same rows from the primary would stop the subscription")
	all.Require(t, "read-only", warning, "subscription")
	all.Require(t, "trial", unknown, "read-only")

	setSystem(t, primary, "synchronous_standby_names", "*")
	awaitSenders(t, primary, "consumer|sync")
	pair.Link.Heal()
	testlock.Eventually(t, func() bool {
		return len(primary.Strings("SELECT FROM pg_stat_replication WHERE sync_state <> 'async'")) == 2
	}, "one is sync, and the other potential")
	l := open(t, primary.URL())
	testlock.Check(t, l).Require(t, "failover", unknown, "consumer")
	primary.Exec("GRANT pg_read_all_stats TO fencelock")
	follow(primary, "walreceiver", testserver.Steps(t, testlock.Check(t, l).Require(t, "failover", warning, "consumer").Fix)...)
	awaitSenders(t, primary, "consumer|async", "walreceiver|sync")
	testlock.Check(t, l).Require(t, "failover", ok)
}

// pg_receivewal confirms WAL only when a segment is full, so commits that wait for it hang. Barman
// runs it under another name.
func (open Open) takesNoArchiverForAStandby(t *testing.T) {
	skipIfShort(t)
	primary := testserver.PostgresPair(t).Primary
	createTables(t, primary)
	archive := func(name string) {
		program := filepath.Join(filepath.Dir(testserver.PostgresProgram(t)), "pg_receivewal")
		archiver := exec.CommandContext(t.Context(), program, "--no-loop", "--status-interval=1", "--directory", t.TempDir(),
			"--dbname", strings.Replace(primary.URL(), "fencelock@", "postgres@", 1)+"&application_name="+name)
		require.NoError(t, archiver.Start())
		t.Cleanup(func() { _ = archiver.Wait() })
		testlock.Eventually(t, func() bool {
			return len(primary.Strings("SELECT FROM pg_stat_replication WHERE write_lsn IS NOT NULL AND application_name = '"+name+"'")) == 1
		}, name+" streams")
	}
	l := open(t, primary.URL())
	archive("barman_receive_wal")
	testlock.Check(t, l).Require(t, "failover", warning, `("walreceiver")`, "backup")
	archive("archiver")
	primary.Exec("GRANT pg_read_all_stats TO fencelock")
	follow(primary, "walreceiver", testserver.Steps(t, testlock.Check(t, l).Require(t, "failover", warning, `("walreceiver")`).Fix)...)
	awaitSenders(t, primary, "archiver|async", "barman_receive_wal|async", "walreceiver|sync")
	testlock.Check(t, l).Require(t, "failover", ok)
}

// Neon's commits wait for a sender that pg_stat_replication does not list. Here, pg_receivewal plays
// that sender, and another view hides it.
func (open Open) triesOutAnUnlistedSender(t *testing.T) {
	skipIfShort(t)
	primary := testserver.StartPostgres(t, "allow_system_table_mods=on")
	createTables(t, primary)
	primary.Exec(`ALTER VIEW pg_stat_replication RENAME TO senders;
		CREATE VIEW pg_catalog.pg_stat_replication AS SELECT * FROM senders WHERE false;
		GRANT SELECT ON pg_stat_replication TO PUBLIC`)
	primary.Exec("SELECT pg_create_physical_replication_slot('wal_proposer_slot', true)")
	setSystem(t, primary, "synchronous_standby_names", "walproposer")
	l := open(t, primary.URL())
	session, err := pgx.Connect(t.Context(), strings.Replace(primary.URL(), "fencelock@", "postgres@", 1))
	require.NoError(t, err)
	defer func() { _ = session.Close(t.Context()) }()
	_, err = session.Exec(t.Context(), "SELECT pg_create_physical_replication_slot('no_sender', temporary => true)")
	require.NoError(t, err)
	testlock.Check(t, l).Require(t, "failover", failure, "hangs") // neither slot has a sender

	program := filepath.Join(filepath.Dir(testserver.PostgresProgram(t)), "pg_receivewal")
	storage := exec.CommandContext(t.Context(), program, "--synchronous", "--slot=wal_proposer_slot", "--directory", t.TempDir(),
		"--dbname", strings.Replace(primary.URL(), "fencelock@", "postgres@", 1)+"&application_name=walproposer")
	require.NoError(t, storage.Start())
	t.Cleanup(func() { _ = storage.Wait() })
	testlock.Eventually(t, func() bool { return len(primary.Strings("SELECT FROM senders WHERE sync_state = 'sync'")) == 1 }, "it streams")
	all := testlock.Check(t, l)
	all.Require(t, "failover", unknown, "wal_proposer_slot")
	all.Require(t, "trial", ok)

	setSystem(t, primary, "synchronous_standby_names", "2 (walproposer, missing)")
	testlock.Check(t, l).Require(t, "failover", failure, "hangs") // one sender cannot stand for two
}
