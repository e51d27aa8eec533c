package mysql_test

import (
	"context"
	"regexp"
	"strings"
	"testing"
	"time"

	driver "github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/checkup"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/mysql"
)

// startPrimary returns a server with a binary log and the tables.
func startPrimary(t *testing.T, args ...string) *testserver.MySQL {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	s := testserver.StartMySQL(t, append(args, "--log-bin=binlog", "--server-id=1")...)
	migrate(t, s)
	return s
}

func TestCheckWritesNothingOnAReplica(t *testing.T) {
	primary := startPrimary(t)
	replica := primary.StartReplica(t, "--read-only=0")
	eventually(t, func() bool { return len(replica.Strings("SHOW TABLES")) == 3 }, "the tables arrive")
	checkAs := func(user string) (r testlock.Findings) {
		for _, create := range styles {
			r = check(t, create, dial(t, replica.DSN(), func(c *driver.Config) { c.User = user }))
			require.Empty(t, replica.Strings("SELECT name FROM fencelock_locks"))
			r.Require(t, "trial", isUnknown, "read-only")
		}
		return r
	}
	checkAs("root").Require(t, "read-only", isWarning, "replica")
	r := checkAs("fencelock")
	r.Require(t, "read-only", isWarning, "replica")
	require.NotContains(t, r.Require(t, "cluster", isOK, "Galera").Message, "not one of", "its source may be a second primary")

	replica.Exec("STOP REPLICA")
	replica.Exec("CREATE USER plain")
	replica.Exec("GRANT ALL ON fencelock.* TO plain")
	apply(t, replica, checkAs("plain").Require(t, "read-only", isUnknown, "replica").Fix)
	checkAs("plain").Require(t, "read-only", isWarning, "replica")

	replica.Exec("START REPLICA")
	check(t, mysql.NewLease, dial(t, primary.DSN())).Require(t, "trial", isOK)
	eventually(t, func() bool { return len(replica.Strings("SELECT name FROM fencelock_locks")) == 2 }, "replication goes on")
}

func TestTheLevelsOfASemiSynchronousPrimaryWithoutAReplica(t *testing.T) {
	s := startPrimary(t)
	dialect := strings.NewReplacer("source", "master", "replica", "slave")
	if !s.IsMariaDB() {
		dialect = strings.NewReplacer()
		s.Exec("INSTALL PLUGIN rpl_semi_sync_source SONAME 'semisync_source.so'")
	}
	with := func(settings ...string) testlock.Findings {
		for _, setting := range settings {
			s.Exec(dialect.Replace("SET GLOBAL rpl_semi_sync_source_" + setting))
		}
		return check(t, mysql.NewLease, dial(t, s.DSN()))
	}
	with("timeout = 600000", "enabled = ON").Require(t, "failover", isFailure, "hangs", "promoted")
	with("timeout = 599999").Require(t, "failover", isWarning, "hangs", "promoted")

	with("timeout = 1")
	addForeignData(t, s) // lets the timeout pass
	for _, settings := range [][]string{{"timeout = 600000"}, {"enabled = OFF", "wait_no_replica = OFF", "enabled = ON"}} {
		r := with(settings...)
		r.Require(t, "failover", isWarning, "fallen back", "promoted")
		r.Require(t, "trial", isOK)
	}
}

func TestTheStepsForReplicasKeepTheDataAndLast(t *testing.T) {
	s := startPrimary(t)
	requireIntact := addForeignData(t, s)
	now := func() testlock.Findings { return check(t, mysql.NewLease, dial(t, s.DSN())) }
	alone, asynchronous, timeout := isUnknown, isUnknown, "rpl_semi_sync_source_timeout"
	if s.IsMariaDB() {
		alone, asynchronous, timeout = isOK, isWarning, "rpl_semi_sync_master_timeout"
	}
	now().Require(t, "failover", alone)
	replica := s.StartReplica(t)
	steps := testserver.Steps(t, now().Require(t, "failover", asynchronous, "every client").Fix)
	require.Len(t, steps, 5)
	awaitReplica := func() {
		eventually(t, func() bool { return strings.HasSuffix(follow(s, steps[3])[0], "|1") }, "the replica confirms commits")
	}
	follow(s, steps[0])
	follow(replica, steps[1:3]...)
	awaitReplica()
	follow(s, steps[4])
	now().Require(t, "failover", isOK, "waits for a replica", "asynchronous")

	s.Exec("SET GLOBAL " + timeout + " = DEFAULT")
	require.Equal(t, steps, testserver.Steps(t, now().Require(t, "failover", isWarning, "10000 ms").Fix))

	loseReplica := func() (fix string) {
		replica.Kill()
		s.Restart()
		r := now()
		r.Require(t, "trial", isUnknown, "failover")
		return r.Require(t, "failover", isFailure, "hangs", "promoted").Fix
	}
	missing := testserver.Steps(t, loseReplica())
	replica.Restart()
	require.Equal(t, "1", follow(replica, missing[0])[0], "it has not been promoted")
	awaitReplica()
	now().Require(t, "failover", isOK, "waits for a replica")

	for _, promotion := range []string{"STOP REPLICA", "RESET REPLICA ALL", "SET GLOBAL read_only = OFF"} {
		replica.Exec(promotion)
	}
	require.Equal(t, []string{"0"}, follow(replica, missing[0]), "the first step shows a promotion")

	loseReplica()
	follow(s, missing[1:]...)
	now().Require(t, "trial", isOK)
	s.Restart()
	requireIntact()
	now().Require(t, "failover", alone)
}

func makeSemiSynchronous(t *testing.T, primary, replica *testserver.MySQL) {
	t.Helper()
	steps := testserver.Steps(t, checkup.Steps("docs/mysql.md#replicas"))
	follow(primary, steps[0])
	follow(replica, steps[1:3]...)
	eventually(t, func() bool { return strings.HasSuffix(follow(primary, steps[3])[0], "|1") }, "the replica confirms commits")
	follow(primary, steps[4])
}

func TestCheckWarnsOfAPrimaryThatWouldNotWaitForAMissingReplica(t *testing.T) {
	s := startPrimary(t)
	makeSemiSynchronous(t, s, s.StartReplica(t))
	variable := "rpl_semi_sync_source_wait_no_replica"
	if s.IsMariaDB() {
		variable = "rpl_semi_sync_master_wait_no_slave"
	}
	s.Exec("SET GLOBAL " + variable + " = OFF")
	f := check(t, mysql.NewLease, dial(t, s.DSN())).Require(t, "failover", isWarning, "as soon as no replica is connected")

	// The plugin is installed already.
	follow(s, regexp.MustCompile("`INSTALL [^`]*`").ReplaceAllString(testserver.Steps(t, f.Fix)[0], ""))
	check(t, mysql.NewLease, dial(t, s.DSN())).Require(t, "failover", isOK, "waits for a replica")
}

func TestTheStepsAfterAFailoverLetTheFormerPrimaryCatchUp(t *testing.T) {
	former := startPrimary(t, "--log-slave-updates")
	defer former.Kill() // ends a commit that hangs
	promoted := former.StartReplica(t, "--log-bin=binlog", "--log-slave-updates")
	makeSemiSynchronous(t, former, promoted)
	addForeignData(t, former)
	eventually(t, func() bool {
		rows, err := promoted.Try("SELECT id FROM orders")
		return err == nil && len(rows) == 3
	}, "the replica catches up")
	for _, promotion := range []string{"STOP REPLICA", "RESET REPLICA ALL", "SET GLOBAL read_only = OFF"} {
		promoted.Exec(promotion)
	}

	steps := testserver.Steps(t, checkup.Steps("docs/mysql.md#after-a-failover"))
	follow(former, steps[0])
	former.Restart()
	check(t, mysql.NewLease, dial(t, former.DSN())).Require(t, "read-only", isFailure)
	former.Replicate(promoted)
	follow(former, steps[1])
	makeSemiSynchronous(t, promoted, former)
	check(t, mysql.NewLease, dial(t, promoted.DSN())).Require(t, "failover", isOK, "waits for a replica")
	promoted.Exec("INSERT INTO orders VALUES (4)")
	promoted.Exec("INSERT INTO orders VALUES (5)")
	eventually(t, func() bool { return len(former.Strings("SELECT id FROM orders")) == 5 }, "the new rows arrive")
}

func TestCheckKeepsItsFindingsIfAReplicaStopsAnswering(t *testing.T) {
	s := startPrimary(t)
	replica, locker := s.StartReplica(t), open(t, mysql.NewLease, dial(t, s.DSN()))
	defer s.Kill() // ends the commit that hangs
	makeSemiSynchronous(t, s, replica)
	replica.Pause()

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var findings []fencelock.Finding
	ended := make(chan error, 1)
	go func() {
		var err error
		findings, err = locker.Check(ctx)
		ended <- err
	}()
	eventually(t, func() bool {
		return strings.HasSuffix(s.Strings("SHOW GLOBAL STATUS LIKE 'Rpl_semi_sync_%_wait_sessions'")[0], "|1")
	}, "a commit hangs")
	cancel()
	err := <-ended
	require.ErrorIs(t, err, context.Canceled)
	testlock.Findings(findings).Require(t, "failover", isOK, "waits for a replica")
	require.ErrorContains(t, err, "#a-missing-replica")
	require.ErrorContains(t, err, "disk may be full", "a full binary log makes commits hang in the same way")
}

func TestTheStepsForTheBinlogFormatKeepAReplicaRunning(t *testing.T) {
	s := startPrimary(t)
	s.AddOption("binlog_format=STATEMENT")
	s.Restart()
	now := func(style constructor) testlock.Findings { return check(t, style, dial(t, s.DSN())) }
	now(mysql.NewAdvisory).Require(t, "session", isOK)
	if s.IsMariaDB() {
		now(mysql.NewLease).Require(t, "session", isOK)
		return
	}
	requireIntact := addForeignData(t, s)
	replica := s.StartReplica(t, "--log-bin=binlog", "--binlog-format=STATEMENT")
	steps := testserver.Steps(t, now(mysql.NewLease).Require(t, "session", isWarning, "binlog_format=STATEMENT").Fix)
	follow(replica, steps[0])
	follow(s, steps[1])

	await := func(query string) {
		t.Helper()
		eventually(t, func() bool { return len(replica.Strings(query)) > 0 }, query)
	}
	catchUp := func(marker string) {
		s.Exec("CREATE TABLE " + marker + " (id INT PRIMARY KEY)")
		await("SHOW TABLES LIKE '" + marker + "'")
	}
	db, ttl := dial(t, s.DSN()), fencelock.TTL(time.Hour)
	holder, waiter := open(t, mysql.NewLease, db, ttl), open(t, mysql.NewLease, db, ttl)
	acquire(t, holder, "n")
	ctx, giveUp := context.WithCancel(t.Context())
	defer giveUp()
	result := make(chan error, 1)
	go func() {
		_, err := waiter.Acquire(ctx, "n")
		result <- err
	}()
	eventually(t, func() bool {
		status, err := holder.Status(ctx, "n")
		return err == nil && status.Waiters == 1
	}, "it waits")
	catchUp("queued")

	reader := begin(t, dial(t, replica.DSN()))
	_, err := reader.Exec("SELECT * FROM fencelock_locks FOR SHARE")
	require.NoError(t, err)
	giveUp()
	require.ErrorIs(t, <-result, context.Canceled)
	await("SELECT 1 FROM performance_schema.data_lock_waits") // with NOWAIT, it would stop instead
	require.NoError(t, reader.Rollback())
	catchUp("cancelled")
	require.NoError(t, holder.Close(long(t)))

	s.Restart()
	requireIntact()
	now(mysql.NewLease).Require(t, "session", isOK)
}
