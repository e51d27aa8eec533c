package mysql_test

import (
	"context"
	"database/sql"
	sqldriver "database/sql/driver"
	"fmt"
	"sync"
	"testing"
	"time"

	driver "github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/mysql"
)

// Several Lockers can share a small pool.
func TestLockersShareAPool(t *testing.T) {
	s := database(t)
	for method, newLocker := range sessionMethods {
		t.Run(method, func(t *testing.T) {
			db := dial(t, s.DSN())
			db.SetMaxOpenConns(4)
			lockers := []*mysql.Locker{open(t, newLocker, db), open(t, newLocker, db)}
			ctx := long(t)
			var all sync.WaitGroup
			for i := range 40 {
				all.Go(func() {
					lock, err := lockers[i%2].Acquire(ctx, fmt.Sprint(method, i))
					if err == nil {
						err = lock.Release(long(t))
					}
					if err != nil {
						t.Error(err)
					}
				})
			}
			all.Wait()
		})
	}
}

// The unused sessions of one Locker do not keep another one waiting.
func TestUnusedSessionsMakeRoom(t *testing.T) {
	s := database(t)
	for method, newLocker := range sessionMethods {
		db := dial(t, s.DSN())
		db.SetMaxOpenConns(3)
		ttl := fencelock.TTL(10 * time.Minute) // so that they are not closed for another reason
		a, b := open(t, newLocker, db, ttl), open(t, newLocker, db, ttl)
		for range 3 {
			for _, l := range []*mysql.Locker{a, b} {
				first, second := acquire(t, l, method+"1"), acquire(t, l, method+"2")
				release(t, first)
				release(t, second)
			}
		}
	}
}

// The limit of the pool may change after the Locker was created.
func TestPoolLimitMayChange(t *testing.T) {
	s := database(t)
	for method, newLocker := range sessionMethods {
		t.Run(method, func(t *testing.T) {
			db := dial(t, s.DSN())
			l := open(t, newLocker, db)
			db.SetMaxOpenConns(2)
			var all sync.WaitGroup
			for i := range 6 {
				all.Go(func() { cycle(t, l, fmt.Sprint(method, i)) })
			}
			all.Wait()

			one := acquire(t, l, "one")
			other := waitFor(long(t), l, "other")
			db.SetMaxOpenConns(3)
			r := <-other
			require.NoError(t, r.err)
			require.NoError(t, one.Err())
			release(t, one)
			release(t, r.lock)
		})
	}
}

// If the locks that are held use up the pool, the error says so.
func TestTooSmallPoolIsNamed(t *testing.T) {
	t.Parallel()
	s := database(t)
	var cases []subtest
	for method, newLocker := range sessionMethods {
		cases = append(cases, subtest{method, func(t *testing.T) {
			db := dial(t, s.DSN())
			db.SetMaxOpenConns(3)
			l, other := open(t, newLocker, db), open(t, newLocker, db)
			locks := []fencelock.Lock{acquire(t, l, t.Name()+"a"), acquire(t, other, t.Name()+"b")}
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
			defer cancel()
			waiter := waitFor(ctx, l, t.Name())
			_, tryErr := other.TryAcquire(ctx, t.Name())
			for _, err := range []error{tryErr, (<-waiter).err} {
				require.ErrorContains(t, err, "SetMaxOpenConns")
				require.NotErrorIs(t, err, fencelock.ErrHeld)
			}
			for _, lock := range locks {
				release(t, lock)
			}
			cycle(t, l, t.Name())
		}})
	}
	together(t, cases...)
}

// A connection that has ended while it was unused is replaced by another one.
func TestDeadConnectionsOfThePoolAreReplaced(t *testing.T) {
	s := database(t)
	for method, newLocker := range sessionMethods {
		db := dial(t, s.DSN(), func(c *driver.Config) { c.CheckConnLiveness = false })
		db.SetConnMaxIdleTime(0)
		for range 3 {
			var conns []*sql.Conn
			for range 5 {
				c, err := db.Conn(long(t))
				require.NoError(t, err)
				conns = append(conns, c)
			}
			var threads []string
			for _, c := range conns {
				var thread string
				require.NoError(t, c.QueryRowContext(long(t), "SELECT CONNECTION_ID()").Scan(&thread))
				threads = append(threads, thread)
			}
			for _, c := range conns {
				require.NoError(t, c.Close())
			}
			for _, thread := range threads {
				kill(t, s, thread)
			}
			l := open(t, newLocker, db)
			lock, err := l.Acquire(long(t), method)
			require.NoError(t, err)
			release(t, lock)
			require.NoError(t, l.Close(long(t)))
		}
	}
}

// go-sql-driver may return a closed connection, and no error, if the context ends just as the login succeeds.
func TestNewConnectionThatIsClosedIsReplaced(t *testing.T) {
	config, err := driver.ParseDSN(database(t).DSN())
	require.NoError(t, err)
	connector, err := driver.NewConnector(config)
	require.NoError(t, err)
	for method, newLocker := range sessionMethods {
		db := sql.OpenDB(&closesFirstConnection{Connector: connector})
		t.Cleanup(func() { _ = db.Close() })
		release(t, acquire(t, open(t, newLocker, db), method))
	}
}

type closesFirstConnection struct {
	sqldriver.Connector
	first sync.Once
}

func (c *closesFirstConnection) Connect(ctx context.Context) (sqldriver.Conn, error) {
	conn, err := c.Connector.Connect(ctx)
	if err == nil {
		c.first.Do(func() { err = conn.Close() })
	}
	return conn, err
}
