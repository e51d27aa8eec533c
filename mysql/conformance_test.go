package mysql_test

import (
	"os/exec"
	"testing"
	"time"

	driver "github.com/go-sql-driver/mysql"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/sqlkit"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/locktest"
)

func TestLeaseConformance(t *testing.T) {
	t.Parallel()
	locktest.Run(t, leases(t, func(*driver.Config) {}))
}

// With clientFoundRows, the server counts matching rows instead of changed ones.
func TestLeaseConformanceWithFoundRows(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	locktest.Run(t, leases(t, otherSettings))
}

func TestLeaseConformanceOverTLS(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	server := testserver.StartMySQLWithTLS(t, "--max-connections=3000", "--loose-log-warnings=0")
	migrate(t, server)
	b := leasesAt(backendAt(t, server, "lease", func(*driver.Config) {}), server)
	b.TTL = 4 * time.Second // see leases
	locktest.Run(t, b)
}

// With -short, the two kinds of session locks run the core of the suite.
func TestSessionConformance(t *testing.T) {
	t.Parallel()
	together(t,
		subtest{"advisory", func(t *testing.T) { locktest.Run(t, sessions(t, "advisory", otherSettings)) }},
		subtest{"row", func(t *testing.T) { locktest.Run(t, sessions(t, "row", func(*driver.Config) {})) }},
	)
}

func otherSettings(c *driver.Config) {
	c.ClientFoundRows, c.InterpolateParams, c.ParseTime = true, true, true
}

func leases(t *testing.T, set func(*driver.Config)) locktest.Backend {
	b, server := backend(t, "lease", set)
	b = leasesAt(b, server)
	if !testing.Short() {
		// The suite needs a TTL of ten times a request. With the race detector on two cores, its
		// full load makes a request take up to 0.4 s.
		b.TTL = 4 * time.Second
	}
	held := b.Residue
	b.Residue = func(t testing.TB) []string { // processes that are killed would stay in the queue
		return append(held(t), server.Strings("SELECT CONCAT('queue of ', name) FROM fencelock_locks WHERE queue <> ''")...)
	}
	return b
}

func leasesAt(b locktest.Backend, server *testserver.MySQL) locktest.Backend {
	b.Queues = true
	b.Delete = func(_ testing.TB, name string) {
		server.Exec("DELETE FROM fencelock_locks WHERE lock_key = " + keyOf(name))
	}
	b.Residue = func(testing.TB) []string {
		return server.Strings("SELECT CONCAT(name, ' is held') FROM fencelock_locks WHERE owner IS NOT NULL AND expires_at > " + now)
	}
	b.Commands = func(testing.TB) int { return server.Count("Com_insert") + server.Count("Com_update") }
	b.Stick = func(t testing.TB, name string) func() {
		tx, err := dial(t, server.DSN()).Begin()
		if err == nil {
			_, err = tx.Exec("SELECT 1 FROM fencelock_locks WHERE lock_key = " + keyOf(name) + " FOR UPDATE")
		}
		if err != nil {
			t.Fatal(err)
		}
		return func() { _ = tx.Rollback() }
	}
	return b
}

func sessions(t *testing.T, style string, set func(*driver.Config)) locktest.Backend {
	if testing.Short() {
		b := backendAt(t, database(t), style, set)
		b.Scope, b.FixedTTL, b.Session, b.TTL = locktest.ScopeCore, true, true, 2*time.Second
		return b
	}
	b, server := backend(t, style, set)
	return sessionsAt(b, server, style)
}

func sessionsAt(b locktest.Backend, server *testserver.MySQL, style string) locktest.Backend {
	b.FixedTTL, b.Session, b.TTL = true, true, 2*time.Second // in whole seconds; renewed by a ping
	b.Delete = func(t testing.TB, name string) { kill(t, server, holderOf(t, server, style, name)) }
	b.Residue = func(testing.TB) []string { return sessionLocks(server) }
	return b
}

// lockName is the name of the GET_LOCK that a holder has. The last release uses the same.
func lockName(style, name string) string {
	if style == "row" {
		return sqlkit.KeyOf("row of fencelock/" + name).Hex()
	}
	return sqlkit.KeyOf("fencelock/" + name).Hex()
}

// holderOf returns the thread that holds name.
func holderOf(t testing.TB, server *testserver.MySQL, style, name string) string {
	t.Helper()
	return server.Strings("SELECT IS_USED_LOCK(?)", lockName(style, name))[0]
}

// kill ends a thread and waits until it is gone.
func kill(t testing.TB, server *testserver.MySQL, thread string) {
	t.Helper()
	_, _ = server.Try("KILL CONNECTION " + thread)
	eventually(t, func() bool {
		return len(server.Strings("SELECT 1 FROM information_schema.PROCESSLIST WHERE ID = ?", thread)) == 0
	}, "the thread ends")
}

// backend is one style on a server of its own.
func backend(t *testing.T, style string, set func(*driver.Config)) (locktest.Backend, *testserver.MySQL) {
	server := testserver.StartMySQL(t, append([]string{"--max-connections=3000", "--loose-log-warnings=0"}, watching...)...)
	migrate(t, server)
	return backendAt(t, server, style, set), server
}

func backendAt(t *testing.T, server *testserver.MySQL, style string, set func(*driver.Config)) locktest.Backend {
	unmigrated := server.NewDatabase(t)
	open := func(t testing.TB, dsn string, opts []fencelock.Option) locktest.Locker {
		l, err := styles[style](dial(t, dsn, set), opts...)
		if err != nil {
			t.Fatal(err)
		}
		return l
	}
	return locktest.Backend{
		New: func(t testing.TB, opts ...fencelock.Option) locktest.Locker { return open(t, server.DSN(), opts) },
		Via: func(t testing.TB, opts ...fencelock.Option) (locktest.Locker, locktest.Link) {
			p := testserver.NewProxy(t, server.Addr())
			return open(t, server.Via(p.Addr()), opts), testserver.Link{Proxy: p}
		},
		Refused: func(t testing.TB, opts ...fencelock.Option) locktest.Locker {
			p := testserver.NewProxy(t, server.Addr())
			p.Cut()
			return open(t, server.Via(p.Addr()), opts)
		},
		Broken: func(t testing.TB, opts ...fencelock.Option) locktest.Locker {
			return open(t, unmigrated.DSN(), opts)
		},
		TTL:   2 * time.Second,
		Scope: locktest.ScopeDriver, Features: locktest.MinHold | locktest.Holder,
		Worker: func(testing.TB) *exec.Cmd { return locktest.Self(dsnEnv+"="+server.DSN(), styleEnv+"="+style) },
	}
}

const now = "TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6))"

// keyOf is the documented key of a lock with the default prefix.
func keyOf(name string) string { return "x'" + sqlkit.KeyOf("fencelock/"+name).Hex() + "'" }
