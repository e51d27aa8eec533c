package testpg

import (
	"database/sql/driver"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/testserver"
	"github.com/fencelock/fencelock/internal/testsql"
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
}

// RunOpenLeaseConformance runs the conformance suite on pgsql.OpenLease, whose callers share
// statements only if it has a Schema.
func (d Driver) RunOpenLeaseConformance(t *testing.T, newConnector NewConnector) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Run("Schema", func(t *testing.T) {
		d.openLeaseConformance(t, newConnector, 2*time.Second, pgsql.Schema("public"))
	})
	// The suite takes 50 locks at once. Without Schema, each needs statements of its own on four
	// connections. A renewal can wait behind all of them, so the TTL is longer.
	t.Run("Default", func(t *testing.T) { d.openLeaseConformance(t, newConnector, 4*time.Second) })
}

func (d Driver) openLeaseConformance(
	t *testing.T, newConnector NewConnector, ttl time.Duration, extra ...fencelock.Option,
) {
	db := testserver.StartPostgres(t, "max_connections=600").NewDatabase(t).KeepConnection(t)
	createTables(t, db)
	open := func(t testing.TB, url string, opts []fencelock.Option) locktest.Locker {
		l, err := newConnector.openLease(url, slices.Concat(opts, extra))
		require.NoError(t, err)
		return l
	}
	var commands atomic.Int64
	b := d.backend(db, db.Addr(), "")
	b.Scope, b.TTL = locktest.ScopeDriver, ttl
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
