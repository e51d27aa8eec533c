package testsql

import (
	"context"
	"crypto/rand"
	"database/sql/driver"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/sqlkit"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// Users has the hooks of [Users.Run], for one database with the tables.
type Users struct {
	Addr string // of the server

	// Create creates a user with the rights that a lease needs. Its password is its name.
	Create func(user string)

	// Limit sets how many connections the user may have.
	Limit func(user string, connections int)

	// RevokeInsert lets the user renew and release leases, but not take one.
	RevokeInsert func(user string)

	// RevokeSelect leaves the user unable to renew a lease, although it may still update the table.
	RevokeSelect func(user string)

	// RevokeAll takes all rights from the user, which can still log in. Drop then removes the user.
	RevokeAll, Drop func(user string)

	// Open calls OpenLease. Each login calls user, and logs in as the result.
	Open func(addr string, user func() string, opts ...fencelock.Option) (Locker, error)

	// PoolSize is the backend's option.
	PoolSize func(int) fencelock.Option
}

// Connectors is a connector that makes another one for each login.
type Connectors func() (driver.Connector, error)

// Connect implements driver.Connector.
func (f Connectors) Connect(ctx context.Context) (driver.Conn, error) {
	connector, err := f()
	if err != nil {
		return nil, err
	}
	return connector.Connect(ctx)
}

// Driver implements driver.Connector. OpenLease does not call it.
func (Connectors) Driver() driver.Driver { return nil }

// tenure is a leader whose database user can change.
type tenure struct {
	*leader
	user   atomic.Value // a string
	logins atomic.Int64
}

func (u Users) newUser() string {
	name := "u_" + strings.ToLower(rand.Text())
	u.Create(name)
	return name
}

// newTenure returns a leader with at least four open connections, and their user.
func (u Users) newTenure(t *testing.T, more ...fencelock.Option) (l *tenure, user string) {
	l, user = new(tenure), u.newUser()
	l.user.Store(user)
	current := func() string {
		l.logins.Add(1)
		name, _ := l.user.Load().(string)
		return name
	}
	l.leader = newLeader(t, testserver.NewProxy(t, u.Addr), func(addr string, opts ...fencelock.Option) (Locker, error) {
		return u.Open(addr, current, append(opts, more...)...)
	})
	l.proxy.Delay(testserver.ToClient, 5*time.Millisecond, 0) // so that the requests overlap
	defer l.proxy.Delay(testserver.ToClient, 0, 0)
	testlock.Eventually(t, func() bool {
		require.Empty(t, l.burst())
		return l.proxy.Conns() >= sqlkit.OwnConnections
	}, "four connections are open")
	return l, user
}

// newLargeTenure returns a leader that has more open connections than sqlkit.Retry has tries.
func (u Users) newLargeTenure(t *testing.T) (l *tenure, user string) {
	const size = 32
	l, user = u.newTenure(t, u.PoolSize(size))
	l.proxy.Delay(testserver.ToClient, 20*time.Millisecond, 0) // so that the requests overlap
	defer l.proxy.Delay(testserver.ToClient, 0, 0)
	for ctx := testlock.Bulk(t); l.proxy.Conns() < size && ctx.Err() == nil; {
		var burst sync.WaitGroup
		for range 2 * size {
			burst.Go(func() { _, _ = l.Status(ctx, "n") })
		}
		burst.Wait()
	}
	require.Equal(t, size, l.proxy.Conns())
	return l, user
}

// burst takes and releases 100 new names at once, and returns the errors.
func (l *tenure) burst() (failures []error) {
	ctx, prefix := testlock.Bulk(l.t), rand.Text()
	var mu sync.Mutex
	var all sync.WaitGroup
	for i := range 100 {
		all.Go(func() {
			if err := testlock.Once(ctx, l, fmt.Sprint(prefix, i)); err != nil {
				mu.Lock()
				defer mu.Unlock()
				failures = append(failures, err)
			}
		})
	}
	all.Wait()
	return failures
}

// Run tests what a Locker of OpenLease does if its database user loses rights, or may have
// only a few connections.
func (u Users) Run(t *testing.T) {
	replace := func(l *tenure, former string) {
		l.user.Store(u.newUser())
		u.RevokeAll(former)
		u.Drop(former)
	}
	t.Run("CallsOutliveARevokedUser", func(t *testing.T) {
		l, former := u.newTenure(t)
		replace(l, former)
		require.Empty(t, l.burst())
		testlock.Release(t, l.lock)
	})
	t.Run("OneCallReplacesAllConnectionsOfALargePool", func(t *testing.T) {
		l, former := u.newLargeTenure(t)
		replace(l, former)
		require.NoError(t, testlock.Once(testlock.Bulk(t), l, rand.Text()))
	})
	t.Run("CallsAndRenewalsOfALargePoolOutliveARevokedUser", func(t *testing.T) {
		l, former := u.newLargeTenure(t)
		replace(l, former)
		require.Empty(t, l.burst())
		l.renew()
	})
	t.Run("RenewalsOutliveARevokedUser", func(t *testing.T) {
		l, former := u.newTenure(t)
		replace(l, former)
		l.renew()
	})
	t.Run("RenewalsOutliveAUserThatKeepsSomeRights", func(t *testing.T) {
		l, former := u.newTenure(t)
		l.user.Store(u.newUser())
		u.RevokeSelect(former)
		l.renew()
	})
	t.Run("TheSparePoolYieldsTheLastConnectionOfItsUser", func(t *testing.T) {
		user, first := u.newUser(), testserver.NewProxy(t, u.Addr)
		l := newLeader(t, testserver.NewProxy(t, first.Addr()), func(addr string, opts ...fencelock.Option) (Locker, error) {
			return u.Open(addr, func() string { return user }, opts...)
		})
		first.Freeze(testserver.Both)
		var stuck sync.WaitGroup
		for range sqlkit.OwnConnections {
			stuck.Go(func() { _, _ = l.Status(testlock.Long(t), "n") })
		}
		testlock.Eventually(t, func() bool { return first.Conns() == sqlkit.OwnConnections }, "the pool is full")
		l.proxy.RetargetNew(u.Addr)
		l.renew() // opens a spare connection
		u.Limit(user, 1)
		first.Cut()
		stuck.Wait()
		_, err := l.Status(testlock.Long(t), "n")
		require.NoError(t, err)
	})
	t.Run("AMissingRightClosesNoConnectionThatCanRenew", func(t *testing.T) {
		l, user := u.newTenure(t)
		before := l.logins.Load()
		u.RevokeInsert(user)
		failures := l.burst()
		require.Len(t, failures, 100)
		require.ErrorContains(t, failures[0], "denied")
		require.Equal(t, before, l.logins.Load())
		l.renew()
		testlock.Release(t, l.lock)
	})
	t.Run("AUserWithoutRightsCausesFewLogins", func(t *testing.T) {
		l, user := u.newTenure(t)
		testlock.Release(t, l.lock)
		before, began := l.logins.Load(), time.Now()
		u.RevokeAll(user)
		require.Len(t, l.burst(), 100)
		allowed := 2*sqlkit.OwnConnections + int64(time.Since(began)/time.Second)
		assert.LessOrEqual(t, l.logins.Load()-before, allowed)
	})
}
