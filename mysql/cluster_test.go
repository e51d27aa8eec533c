package mysql_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/testserver"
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
	}
	cycle(t, open(t, styles["lease"], dial(t, s.DSN())), "n")
}
