package mysql_test

import (
	"database/sql"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/mysql"
)

// The servers of these clusters do not know of each other's session locks.
func TestSessionLocksRefuseClustersWithSeveralPrimaries(t *testing.T) {
	t.Parallel()
	cluster, settings := "replication group with several primaries", []string{
		"--plugin-load-add=group_replication.so", "--group-replication-single-primary-mode=OFF",
		"--group-replication-enforce-update-everywhere-checks=ON",
	}
	if testserver.SharedMySQL(t).IsMariaDB() {
		cluster, settings = "Galera", []string{
			"--wsrep-on=ON", "--wsrep-provider=none", "--binlog-format=ROW", "--wsrep-cluster-address=gcomm://",
		}
	}
	s := testserver.StartMySQL(t, settings...)
	migrate(t, s)
	for _, make := range sessionMethods {
		l := open(t, make, dial(t, s.DSN()))
		_, err := l.TryAcquire(long(t), "n")
		require.ErrorContains(t, err, cluster)
		require.NotErrorIs(t, err, fencelock.ErrHeld)
		testlock.Check(t, l).Require(t, "cluster", isFailure, cluster)
	}
	check(t, mysql.NewLease, dial(t, s.DSN())).Require(t, "cluster", isUnknown, "TxLock")
	cycle(t, open(t, styles["lease"], dial(t, s.DSN())), "n")
}

// In a planned change of primary, the new one takes writes while it applies those of the old one.
func TestCheckAsksAGroupWithOnePrimaryToWaitForItsBacklog(t *testing.T) {
	t.Parallel()
	if testserver.SharedMySQL(t).IsMariaDB() {
		t.Skip("only MySQL has Group Replication")
	}
	s := testserver.StartMySQL(t, "--plugin-load-add=group_replication.so",
		"--group-replication-consistency=EVENTUAL")
	migrate(t, s)
	const setting = "group_replication_consistency=BEFORE_ON_PRIMARY_FAILOVER"
	check(t, mysql.NewLease, dial(t, s.DSN())).Require(t, "cluster", isUnknown, "TxLock", setting)
	check(t, mysql.NewLease, dial(t, s.DSN(), params(setting))).Require(t, "cluster", isOK)
}

func TestOnTwoNodesOfGalera(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	first, second := testserver.StartGalera(t)
	migrate(t, first)
	eventually(t, func() bool { return len(second.Strings("SHOW TABLES")) == 3 }, "the tables arrive")
	here, there := dial(t, first.DSN()), dial(t, second.DSN())

	t.Run("TxLock does not exclude, but only one commits", func(t *testing.T) {
		a, b := beginToLock(t, here), beginToLock(t, there)
		txLock(t, a, "tx")
		txLock(t, b, "tx")
		require.NoError(t, a.Commit())
		require.ErrorContains(t, b.Commit(), "1213")
	})
	t.Run("a lease excludes", func(t *testing.T) {
		lockers := []*mysql.Locker{open(t, mysql.NewLease, here), open(t, mysql.NewLease, there)}
		var last fencelock.Token
		for i := range 20 {
			lock := acquire(t, lockers[i%2], "n")
			require.Greater(t, lock.Token(), last)
			last = lock.Token()
			_, err := lockers[1-i%2].TryAcquire(long(t), "n")
			require.ErrorIs(t, err, fencelock.ErrHeld)
			release(t, lock)
		}
	})
	t.Run("WithFence does not commit after a later holder", func(t *testing.T) {
		require.NoError(t, mysql.WithFence(long(t), here, "n", 10, nothing))
		err := mysql.WithFence(long(t), here, "n", 10, func(*sql.Tx) error {
			const admitted = "SELECT 1 FROM fencelock_fences WHERE claimed = 10"
			eventually(t, func() bool { return len(second.Strings(admitted)) == 1 }, "the row arrives")
			require.NoError(t, mysql.WithFence(long(t), there, "n", 20, nothing))
			return nil
		})
		require.ErrorContains(t, err, "1213")
		require.NotErrorIs(t, err, mysql.ErrCommitUnknown)
	})
	t.Run("Check", func(t *testing.T) {
		r := check(t, mysql.NewLease, there)
		r.Require(t, "trial", isOK)
		r.Require(t, "cluster", isUnknown, "TxLock")
		check(t, mysql.NewRow, there).Require(t, "cluster", isFailure, "Galera")
	})
}
