package mysql_test

import (
	"slices"
	"strings"
	"testing"

	driver "github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/testlock"
	"github.com/fencelock/fencelock/internal/testserver"
	"github.com/fencelock/fencelock/mysql"
)

// startPrimary returns a server with a binary log and the tables.
func startPrimary(t *testing.T) *testserver.MySQL {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	s := testserver.StartMySQL(t, "--log-bin=binlog", "--server-id=1")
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
	checkAs("fencelock").Require(t, "read-only", isWarning, "replica")

	replica.Exec("STOP REPLICA")
	replica.Exec("CREATE USER plain")
	replica.Exec("GRANT ALL ON fencelock.* TO plain")
	apply(t, replica, checkAs("plain").Require(t, "read-only", isUnknown, "replica").Fix)
	checkAs("plain").Require(t, "read-only", isWarning, "replica")

	replica.Exec("START REPLICA")
	check(t, mysql.NewLease, dial(t, primary.DSN())).Require(t, "trial", isOK)
	eventually(t, func() bool { return len(replica.Strings("SELECT name FROM fencelock_locks")) == 2 }, "replication goes on")
}

func TestFixOfFailoverSurvivesARestart(t *testing.T) {
	s := startPrimary(t)
	requireIntact := addForeignData(t, s)
	now := func() testlock.Findings { return check(t, mysql.NewLease, dial(t, s.DSN())) }
	if !s.IsMariaDB() {
		now().Require(t, "failover", isUnknown, "semi-synchronous")
		s.Exec("INSTALL PLUGIN rpl_semi_sync_source SONAME 'semisync_source.so'")
		s.Exec("SET GLOBAL rpl_semi_sync_source_timeout = 600000, GLOBAL rpl_semi_sync_source_enabled = ON")
		now().Require(t, "failover", isWarning, "hangs")
		return
	}
	now().Require(t, "failover", isOK, "no replica")
	replica := s.StartReplica(t)
	awaitConfirming := func(n string) {
		eventually(t, func() bool {
			return slices.Contains(s.Strings("SHOW GLOBAL STATUS LIKE 'Rpl_semi_sync_master_clients'"), "Rpl_semi_sync_master_clients|"+n)
		}, n+" replicas confirm commits")
	}
	onReplica, onPrimary, _ := strings.Cut(now().Require(t, "failover", isWarning, "every client").Fix, "Then, on this server")
	apply(t, replica, onReplica)
	apply(t, s, onPrimary)
	awaitConfirming("1")
	now().Require(t, "failover", isOK, "waits for a replica")

	replica.Kill()
	s.Restart()
	r := now()
	r.Require(t, "failover", isWarning, "hangs")
	r.Require(t, "trial", isUnknown, "failover")

	replica.Restart()
	awaitConfirming("1")
	requireIntact()
	now().Require(t, "failover", isOK, "waits for a replica")
}
