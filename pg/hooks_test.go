package pg_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// gauge pairs AfterConnect with BeforeClose, as a user does to count the connections of a pool.
type gauge struct {
	mu     sync.Mutex
	closes map[*pgx.Conn]int // for each connection that AfterConnect has seen
}

func (g *gauge) hooks(c *pgxpool.Config) {
	g.closes = make(map[*pgx.Conn]int)
	add := func(conn *pgx.Conn, n int) {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.closes[conn] += n
	}
	c.AfterConnect = func(_ context.Context, conn *pgx.Conn) error { add(conn, 0); return nil }
	c.BeforeClose = func(conn *pgx.Conn) { add(conn, 1) }
}

func (g *gauge) allClosedOnce() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, n := range g.closes {
		if n != 1 {
			return false
		}
	}
	return len(g.closes) > 0
}

func TestBeforeCloseRunsOnceForEachConnectionOfOurs(t *testing.T) {
	t.Parallel()
	db := database(t)
	run := func(t *testing.T, style, url string, use func(l fencelock.Locker)) {
		var g gauge
		pool := connect(t, url, g.hooks)
		l := locker(t, style, pool, fencelock.TTL(time.Hour))
		use(l)
		require.NoError(t, l.Close(long(t)))
		pool.Close()
		eventually(t, g.allClosedOnce, "BeforeClose has run once for each connection")
	}
	t.Run("sessions", func(t *testing.T) {
		bouncer := testserver.PgBouncer(t, db, "pool_mode=session")
		for _, url := range []string{db.URL(), bouncer.URL()} {
			run(t, "advisory", url, func(l fencelock.Locker) {
				lock := acquire(t, l, "ended")
				cycle(t, l, "released")
				terminate(t, db, "advisory", "fencelock/ended")
				lost(t, lock, promisedSecond)
			})
		}
	})
	t.Run("a refused session", func(t *testing.T) {
		run(t, "row", testserver.PgBouncer(t, db).URL(), func(l fencelock.Locker) {
			_, err := l.Acquire(long(t), "refused")
			require.ErrorContains(t, err, "use NewLease or TxLock")
		})
	})
	t.Run("the listener", func(t *testing.T) {
		lock := acquire(t, open(t, connect(t, db.URL()), fencelock.TTL(time.Hour)), "awaited")
		run(t, "lease", db.URL(), func(l fencelock.Locker) {
			var waiter sync.WaitGroup
			waiter.Go(func() { _, _ = l.Acquire(long(t), "awaited") })
			const listens = `SELECT FROM pg_stat_activity WHERE datname = current_database() AND query LIKE 'LISTEN %'`
			eventually(t, func() bool { return len(db.Strings(listens)) == 1 }, "the waiter listens")
			release(t, lock)
			waiter.Wait()
		})
	})
}

// A hook that logs to its test would panic if it ran later.
func TestCloseWaitsForBeforeClose(t *testing.T) {
	t.Parallel()
	db := database(t)
	eventually(t, func() bool { // a stall can outlast our patience
		var g gauge
		pool := connect(t, db.URL(), g.hooks, func(c *pgxpool.Config) {
			count := c.BeforeClose
			c.BeforeClose = func(conn *pgx.Conn) { time.Sleep(20 * time.Millisecond); count(conn) }
		})
		l := locker(t, "advisory", pool, fencelock.TTL(time.Hour))
		cycle(t, l, "n")
		pool.Close()
		require.NoError(t, l.Close(long(t)))
		return g.allClosedOnce()
	}, "BeforeClose has run when Close returns")
}

func TestABeforeCloseThatHangsKeepsNoSession(t *testing.T) {
	t.Parallel()
	db := database(t)
	pool := connect(t, db.URL(), func(c *pgxpool.Config) {
		c.BeforeClose = func(*pgx.Conn) { <-t.Context().Done() }
	})
	l := locker(t, "advisory", pool, fencelock.TTL(time.Hour))
	holder := locker(t, "advisory", connect(t, db.URL()), fencelock.TTL(time.Hour))
	acquire(t, holder, "held")
	acquire(t, l, "ours")

	// A session that waits does not notice that its client has hung up, so we must terminate it.
	ctx, giveUp := context.WithCancel(long(t))
	defer giveUp()
	var waiter sync.WaitGroup
	waiter.Go(func() { _, _ = l.Acquire(ctx, "held") })
	const waits = `SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'`
	eventually(t, func() bool { return len(db.Strings(waits)) == 1 }, "the session waits")
	giveUp()
	waiter.Wait()
	require.NoError(t, l.Close(long(t)))

	const sessions = `SELECT FROM pg_stat_activity
		WHERE datname = current_database() AND application_name LIKE 'fencelock Advisory %'`
	eventually(t, func() bool { return len(db.Strings(sessions)) == 1 }, "only the holder's session is left")
	cycle(t, holder, "ours")
}
