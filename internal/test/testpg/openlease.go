package testpg

import (
	"database/sql/driver"
	"fmt"
	"net/url"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/internal/test/testsql"
	"github.com/fencelock/fencelock/locktest"
	"github.com/fencelock/fencelock/pg/pgsql"
)

// NewConnector returns a driver's own connector for a URL.
type NewConnector func(url string) (driver.Connector, error)

func (f NewConnector) openLease(url string, opts []fencelock.Option) (*pgsql.Locker, error) {
	connector, err := f(url)
	if err != nil {
		return nil, err
	}
	return pgsql.OpenLease(connector, opts...)
}

// RunOpenLease tests the pool of pgsql.OpenLease.
func RunOpenLease(t *testing.T, newConnector NewConnector) {
	db := newDatabase(t)
	testsql.RunOpenLease(t, db.Addr(), func(addr string, opts ...fencelock.Option) (testsql.Locker, error) {
		return newConnector.openLease(db.Via(addr), opts)
	})
	for name, opts := range map[string][]fencelock.Option{"Default": nil, "Schema": {pgsql.Schema(usersSchema)}} {
		t.Run("Users"+name, func(t *testing.T) {
			RunUsers(t, pgsql.PoolSize, func(url func() string, more ...fencelock.Option) (testsql.Locker, error) {
				connectors := func() (driver.Connector, error) { return newConnector(url()) }
				return pgsql.OpenLease(testsql.Connectors(connectors), slices.Concat(opts, more)...)
			})
		})
	}
}

// RunOpenLeaseUnderLoad runs [testsql.RunLoad] on pgsql.OpenLease, with each option that changes
// how it uses its pool.
func RunOpenLeaseUnderLoad(t *testing.T, newConnector NewConnector) {
	for name, opts := range map[string][]fencelock.Option{
		"Default": nil, "Schema": {pgsql.Schema("public")}, "PoolSize": {pgsql.PoolSize(16)},
	} {
		t.Run(name, func(t *testing.T) {
			db := newDatabase(t)
			testsql.RunLoad(t, db.Addr(), func(addr string, more ...fencelock.Option) (testsql.Locker, error) {
				return newConnector.openLease(db.Via(addr), slices.Concat(opts, more))
			})
		})
	}
}

// usersSchema is not public, on which every user has USAGE.
const usersSchema = "app"

// RunUsers runs [testsql.Users] on a new database. Each login of open must ask for its URL.
func RunUsers(
	t *testing.T, poolSize func(int) fencelock.Option,
	open func(url func() string, opts ...fencelock.Option) (testsql.Locker, error),
) {
	db := newDatabase(t)
	db.Exec("CREATE SCHEMA " + usersSchema)
	db.Exec("ALTER TABLE fencelock_locks SET SCHEMA " + usersSchema)
	const table = usersSchema + ".fencelock_locks"
	testsql.Users{
		Addr:     db.Addr(),
		PoolSize: poolSize,
		Create: func(user string) {
			db.Exec("CREATE ROLE " + user + " LOGIN PASSWORD '" + user + "'")
			db.Exec("ALTER ROLE " + user + " SET search_path = " + usersSchema)
			db.Exec("GRANT USAGE ON SCHEMA " + usersSchema + " TO " + user)
			db.Exec("GRANT SELECT, INSERT, UPDATE ON " + table + " TO " + user)
		},
		Limit: func(user string, connections int) {
			db.Exec(fmt.Sprint("ALTER ROLE ", user, " CONNECTION LIMIT ", connections))
		},
		RevokeInsert: func(user string) { db.Exec("REVOKE INSERT ON " + table + " FROM " + user) },
		RevokeSelect: func(user string) { db.Exec("REVOKE SELECT ON " + table + " FROM " + user) },
		RevokeAll:    func(user string) { db.Exec("DROP OWNED BY " + user) },
		Drop:         func(user string) { db.Exec("DROP ROLE " + user) },
		Open: func(addr string, user func() string, opts ...fencelock.Option) (testsql.Locker, error) {
			server, err := url.Parse(db.Via(addr))
			require.NoError(t, err)
			return open(func() string {
				login, name := *server, user()
				login.User = url.UserPassword(name, name)
				return login.String()
			}, opts...)
		},
	}.Run(t)
}

// RunOpenLeaseConformance runs the conformance suite on pgsql.OpenLease, whose callers share
// statements only if it has a Schema.
func (d Driver) RunOpenLeaseConformance(t *testing.T, newConnector NewConnector) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Run("Schema", func(t *testing.T) { d.openLeaseConformance(t, newConnector, pgsql.Schema("public")) })
	t.Run("Default", func(t *testing.T) { d.openLeaseConformance(t, newConnector) })
}

func (d Driver) openLeaseConformance(t *testing.T, newConnector NewConnector, extra ...fencelock.Option) {
	db := testserver.StartPostgres(t, "max_connections=600").NewDatabase(t).KeepConnection(t)
	createTables(t, db)
	open := func(t testing.TB, url string, opts []fencelock.Option) locktest.Locker {
		l, err := newConnector.openLease(url, slices.Concat(opts, extra))
		require.NoError(t, err)
		return l
	}
	var commands atomic.Int64
	b := d.backend(db, db.Addr(), "")
	b.Scope, b.TTL = locktest.ScopeDriver, 2*time.Second
	b.Commands = func(testing.TB) int { return int(commands.Load()) }
	b.New = func(t testing.TB, opts ...fencelock.Option) locktest.Locker {
		counted := counter{d.open(t, db.URL()).Driver(), db.URL(), &commands}
		l, err := pgsql.OpenLease(counted, slices.Concat(opts, extra)...)
		require.NoError(t, err)
		return l
	}
	b.Via = func(t testing.TB, opts ...fencelock.Option) (locktest.Locker, locktest.Link) {
		p := testserver.NewProxy(t, db.Addr())
		return open(t, db.Via(p.Addr()), opts), testserver.Link{Proxy: p}
	}
	b.Refused = func(t testing.TB, opts ...fencelock.Option) locktest.Locker {
		return open(t, db.Via(cutProxy(t, db).Addr()), opts)
	}
	b.Broken = func(t testing.TB, opts ...fencelock.Option) locktest.Locker {
		return open(t, db.URL(), append(opts, pgsql.TablePrefix("missing_")))
	}
	locktest.Run(t, b)
}
