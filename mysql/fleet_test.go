package mysql_test

import (
	"os"
	"testing"

	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

func TestFleet(t *testing.T) {
	// make other-mysql has -short, and is the only run with MySQL's own row locks.
	if testing.Short() && os.Getenv(testserver.MySQLProgramEnv) == "" {
		t.Skip("long: make test-long runs it")
	}
	for name, style := range styles {
		t.Run(name, func(t *testing.T) {
			s := testserver.StartMySQL(t, "--innodb-flush-log-at-trx-commit=1")
			migrate(t, s)
			fleet(style, s).Run(t)
		})
	}
	t.Run("Galera", func(t *testing.T) {
		first, second := testserver.StartGalera(t)
		migrate(t, first)
		eventually(t, func() bool { return len(second.Strings("SHOW TABLES")) == 3 }, "the tables arrive")
		fleet(styles["lease"], first, second).Run(t)
	})
}

// fleet spreads its Lockers over the nodes.
func fleet(style constructor, nodes ...*testserver.MySQL) testlock.Fleet {
	const running = `SELECT id FROM information_schema.processlist
WHERE user = 'fencelock' AND command <> 'Sleep'`
	opened := 0
	return testlock.Fleet{
		Open: func(t *testing.T) testlock.Member {
			opened++
			db := dial(t, nodes[opened%len(nodes)].DSN())
			db.SetConnMaxIdleTime(0)
			return open(t, style, db)
		},
		Requests: func() (n int) {
			for _, s := range nodes {
				n += s.Count("Questions")
			}
			return n
		},
		PerGrant: 400,
		Running: func() (n int) {
			for _, s := range nodes {
				n += len(s.Strings(running))
			}
			return n
		},
	}
}
