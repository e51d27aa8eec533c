package pg_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/pg"
)

func TestSessionStylesRefuseTransactionPooling(t *testing.T) {
	t.Parallel()
	db := database(t)
	for _, size := range []string{"default_pool_size=1", "default_pool_size=20"} {
		bouncer := testserver.PgBouncer(t, db, size)
		eachStyle(t, func(t *testing.T, style string) {
			l := locker(t, style, connect(t, bouncer.URL()))
			for range 3 {
				_, err := l.Acquire(long(t), "a")
				require.ErrorContains(t, err, "use NewLease or TxLock")
				require.NotErrorIs(t, err, fencelock.ErrHeld)
			}
		})
		// A session of the server's that others get must not have our settings.
		c := connect(t, bouncer.URL())
		var timeout string
		require.NoError(t, c.QueryRow(long(t), "SHOW idle_session_timeout").Scan(&timeout))
		require.Equal(t, "0", timeout)
	}
}

// With two processes in turn, the second connection gets the other one first.
func TestSessionStylesRefuseTransactionPoolingInTurn(t *testing.T) {
	t.Parallel()
	db := database(t)
	bouncer := testserver.PgBouncer(t, db, "server_round_robin=1")
	pool := connect(t, bouncer.URL())
	a, b := begin(t, pool), begin(t, pool) // now there are two processes
	require.NoError(t, a.Commit(long(t)))
	require.NoError(t, b.Commit(long(t)))
	_, err := locker(t, "advisory", connect(t, bouncer.URL())).Acquire(long(t), "a")
	require.ErrorContains(t, err, "use NewLease or TxLock")
}

func TestSessionStylesWorkWithSessionPooling(t *testing.T) {
	t.Parallel()
	db := database(t)
	bouncer := testserver.PgBouncer(t, db, "pool_mode=session", "default_pool_size=50")
	eachStyle(t, func(t *testing.T, style string) {
		l, other := locker(t, style, connect(t, bouncer.URL()), fencelock.TTL(time.Hour)), locker(t, style, connect(t, db.URL()))
		lock := acquire(t, l, "a")
		_, err := other.TryAcquire(long(t), "a")
		require.ErrorIs(t, err, fencelock.ErrHeld)
		release(t, lock)
		lock = acquire(t, l, "b")
		terminate(t, db, style, "fencelock/b")
		lost(t, lock, promisedSecond)
		cycle(t, other, "b")
	})
}

// Each new session needs a second connection for a moment. Two processes that begin at the same time must not wait for each
// other's.
func TestSessionsCanBeginAtTheSameTimeBehindASmallPooler(t *testing.T) {
	t.Parallel()
	db := database(t)
	bouncer := testserver.PgBouncer(t, db, "pool_mode=session", "default_pool_size=2")
	var connected, all sync.WaitGroup
	connected.Add(2)
	for i := range 2 {
		var first sync.Once
		l := locker(t, "advisory", connect(t, bouncer.URL(), func(c *pgxpool.Config) {
			c.AfterConnect = func(ctx context.Context, c *pgx.Conn) error {
				_, err := c.Exec(ctx, "SELECT 1") // now it has a connection to the server
				first.Do(func() {
					connected.Done()
					connected.Wait()
				})
				return err
			}
		}))
		all.Go(func() {
			lock, err := l.Acquire(long(t), fmt.Sprint(i))
			if err == nil {
				err = lock.Release(long(t))
			}
			if err = errors.Join(err, l.Close(long(t))); err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
}

// Somebody puts a pooler in front of the server while the Locker is in use.
func TestSessionStylesNoticeAPoolerThatIsAddedLater(t *testing.T) {
	t.Parallel()
	db := database(t)
	bouncer := testserver.PgBouncer(t, db, "default_pool_size=3")
	eachStyle(t, func(t *testing.T, style string) {
		p := testserver.NewProxy(t, db.Addr())
		pool := connect(t, db.Via(p.Addr()), noCancel)
		l := locker(t, style, pool)
		cycle(t, l, "a")
		_, err := l.Status(long(t), "a")
		require.NoError(t, err)
		p.Retarget(bouncer.Addr())
		pool.Reset()
		eventually(t, func() bool {
			_, err := l.Acquire(long(t), "a")
			return err != nil && strings.Contains(err.Error(), "use NewLease or TxLock")
		}, "the lock is refused")
		for range 20 {
			_, err := l.Acquire(long(t), "a")
			require.ErrorContains(t, err, "use NewLease or TxLock")
			_, err = l.Status(long(t), "a")
			require.NoError(t, err)
		}
	})
}

// rigged is a PgBouncer in transaction mode that passes for one in session mode: the second
// connection of each test goes around it. It lends the process that was used last, so a client stays
// with its process until somebody else keeps that one busy.
func rigged(t *testing.T, db *testserver.Postgres, bouncer *testserver.Bouncer) *pgxpool.Pool {
	direct := connect(t, db.URL()).Config().ConnConfig
	return connect(t, bouncer.URL(), noCancel, execMode(pgx.QueryExecModeExec), func(c *pgxpool.Config) {
		c.BeforeConnect = func(_ context.Context, c *pgx.ConnConfig) error {
			dial := c.DialFunc
			c.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
				if c.RuntimeParams["application_name"] == "fencelock" {
					addr = net.JoinHostPort(direct.Host, fmt.Sprint(direct.Port))
				}
				return dial(ctx, network, addr)
			}
			return nil
		}
	})
}

// Advisory locks are reentrant, so two clients must not get into one server process.
func TestAnUndetectedPoolerGivesNoSecondHolder(t *testing.T) {
	t.Parallel()
	db := database(t)
	bouncer := testserver.PgBouncer(t, db, "default_pool_size=1")
	earlier := locker(t, "advisory", rigged(t, db, bouncer))
	cycle(t, earlier, "a") // keeps its session
	first := locker(t, "advisory", rigged(t, db, bouncer))
	lock := acquire(t, first, "a")
	for _, l := range []*pg.Locker{earlier, locker(t, "advisory", rigged(t, db, bouncer))} {
		_, err := l.TryAcquire(long(t), "a")
		require.ErrorContains(t, err, "use NewLease or TxLock")
	}
	release(t, lock)
	require.NoError(t, first.Close(long(t)))
	var timeout string
	require.NoError(t, connect(t, bouncer.URL()).QueryRow(long(t), "SHOW idle_session_timeout").Scan(&timeout))
	require.Equal(t, "0", timeout, "other clients get our settings")

	_, err := earlier.TryAcquire(long(t), "a")
	require.ErrorContains(t, err, "use NewLease or TxLock", "the refusal is remembered, although the pooler would pass again")
}

func TestAHolderNoticesAnotherServerProcess(t *testing.T) {
	t.Parallel()
	db := database(t)
	bouncer := testserver.PgBouncer(t, db)
	lock := acquire(t, locker(t, "advisory", rigged(t, db, bouncer), fencelock.TTL(time.Hour)), "a")
	other := begin(t, connect(t, bouncer.URL())) // takes the process that has the lock
	lease.RenewNow(lock)
	why := testlock.Lost(t, lock, hang)
	require.ErrorContains(t, why, "use NewLease or TxLock")
	require.NoError(t, other.Rollback(long(t)))
}

// With three processes in turn, the test for the pool mode can pass again and again.
func TestRoundRobinOpensFewConnections(t *testing.T) {
	t.Parallel()
	db := database(t)
	bouncer := testserver.PgBouncer(t, db, "server_round_robin=1")
	pool := connect(t, bouncer.URL())
	for _, tx := range []pgx.Tx{begin(t, pool), begin(t, pool), begin(t, pool)} {
		require.NoError(t, tx.Commit(long(t)))
	}
	var opened atomic.Int32
	l := locker(t, "advisory", connect(t, bouncer.URL(), func(c *pgxpool.Config) {
		wrapConns(c, func(conn net.Conn) net.Conn { opened.Add(1); return conn })
	}))
	_, err := l.TryAcquire(long(t), "a")
	require.ErrorContains(t, err, "use NewLease or TxLock")
	require.LessOrEqual(t, opened.Load(), int32(6))
}
