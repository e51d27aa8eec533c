package pg_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/pg"
)

// Tokens of locks and of both token sources share one counter for each name, so each token is
// greater than the one before.
func TestTokensRiseWhateverIsInterleaved(t *testing.T) {
	t.Parallel()
	pool := connect(t, database(t).URL())
	a, b := open(t, pool), open(t, pool)
	row, err := pg.NewTokens(pool)
	require.NoError(t, err)
	optimistic, err := pg.NewOptimisticTokens(pool)
	require.NoError(t, err)
	var last fencelock.Token
	for range 10 {
		for _, next := range []func() fencelock.Token{
			func() fencelock.Token { return cycle(t, a, "n") },
			func() fencelock.Token { n, err := row.Next(long(t), "n"); require.NoError(t, err); return n },
			func() fencelock.Token { return cycle(t, b, "n", fencelock.Passes(0)) },
			func() fencelock.Token { n, err := optimistic.Next(long(t), "n"); require.NoError(t, err); return n },
		} {
			token := next()
			require.Greater(t, token, last)
			last = token
		}
	}
}

// No lock is lost if the pool replaces its connections every second and others use up the
// pool most of the time. Waiters keep no connection.
func TestHeldWhilePoolIsBusy(t *testing.T) {
	t.Parallel()
	server := database(t)
	pool := connect(t, server.URL(), func(c *pgxpool.Config) {
		c.MaxConns, c.MaxConnLifetime = 2, time.Second
	})
	observe, results := renewals()
	l := open(t, pool, fencelock.TTL(time.Hour), observe)
	lock := acquire(t, l, "n")
	ctx, cancel := context.WithCancel(long(t))
	var all sync.WaitGroup
	defer all.Wait()
	defer cancel()
	waiters := open(t, pool)
	for range 50 {
		all.Go(func() {
			if _, err := waiters.Acquire(ctx, "n"); !errors.Is(err, context.Canceled) {
				t.Errorf("a waiter got %v", err)
			}
		})
	}
	all.Go(func() { // work of the application
		for ctx.Err() == nil {
			_, _ = pool.Exec(ctx, "SELECT pg_sleep(0.05)")
		}
	})
	eventually(t, func() bool { return queueOf(server, "n") == "1" }, "they wait")
	for range 2 {
		before := pool.Stat().NewConnsCount()
		eventually(t, func() bool { return pool.Stat().NewConnsCount() > before }, "the pool replaces a connection")
		renew(t, lock, results)
	}
	cancel()
	all.Wait()
	release(t, lock)
}

// PostgreSQL's hashtext gives the first two names the same number. Long names are neither
// cut nor refused.
func TestNamesThatShareAHashElsewhere(t *testing.T) {
	t.Parallel()
	l := open(t, connect(t, database(t).URL()))
	long := strings.Repeat("x", 8000)
	for _, name := range []string{"lock-10172", "lock-186036", long + "a", long + "b", strings.Repeat("y", 64), strings.Repeat("y", 65)} {
		acquire(t, l, name)
	}
}

// The session's time zone does not change when a lease expires.
func TestTimeZonesDoNotMoveTheExpiry(t *testing.T) {
	t.Parallel()
	server := database(t)
	names := map[string]*pg.Locker{}
	for _, zone := range []string{"UTC", "+05:30", "Asia/Kolkata", "America/New_York", "-12"} {
		names[zone] = open(t, connect(t, server.URL(), param("timezone", zone)), fencelock.TTL(time.Minute))
	}
	var last fencelock.Token
	for zone, l := range names {
		lock := acquire(t, l, "n")
		require.Greater(t, lock.Token(), last)
		last = lock.Token()
		for other, o := range names {
			if other != zone {
				_, err := o.TryAcquire(long(t), "n")
				var held *fencelock.HeldError
				require.ErrorAs(t, err, &held, "held in %s, tried in %s", zone, other)
				require.InDelta(t, time.Minute, held.For, float64(30*time.Second))
			}
		}
		release(t, lock)
	}
}

// queueOf returns how many attempts are in the queue of a name.
func queueOf(server *testserver.Postgres, name string) string {
	return server.Strings("SELECT cardinality(queue) FROM fencelock_locks WHERE name = $1", "fencelock/"+name)[0]
}

// listeners are the connections on which Lockers wait for notifications.
const listeners = "SELECT pid FROM pg_stat_activity WHERE application_name = 'fencelock' AND datname = current_database() AND query LIKE 'LISTEN%'"

// A release notifies the process that has waited longest, and nobody else. The connection for that is replaced when it
// breaks, and is closed when the Locker is idle. An idle_session_timeout of the role does not matter.
func TestReleaseNotifiesTheFirstInTheQueue(t *testing.T) {
	t.Parallel()
	server := database(t)
	onlyNotified := fencelock.Backoff(time.Minute, time.Minute) // without a notification, it would take half a minute
	holder := open(t, connect(t, server.URL()), fencelock.TTL(time.Minute))
	timeout := param("idle_session_timeout", "1500")
	lock := acquire(t, holder, "n")
	type result struct {
		waiter int
		lock   fencelock.Lock
		err    error
	}
	got := make(chan result, 3)
	for i := range 3 {
		l := open(t, connect(t, server.URL(), timeout), fencelock.TTL(3*time.Second), onlyNotified)
		go func() {
			lock, err := l.Acquire(long(t), "n", fencelock.TTL(time.Minute))
			got <- result{i, lock, err}
		}()
		eventually(t, func() bool { return queueOf(server, "n") == fmt.Sprint(i+1) && len(server.Strings(listeners)) == i+1 }, "it waits and listens")
	}
	<-time.After(2 * time.Second) // longer than idle_session_timeout
	for i := range 3 {
		// A new connection wakes its waiter, which could overtake a slow one before it. So we end the
		// connections when only one waiter is left.
		if i == 2 {
			pids := server.Strings(listeners)
			server.Exec("SELECT pg_terminate_backend(pid) FROM (" + listeners + ") l")
			eventually(t, func() bool {
				now := server.Strings(listeners)
				return len(now) >= 1 && !slices.ContainsFunc(now, func(pid string) bool { return slices.Contains(pids, pid) })
			}, "it listens again")
		}
		start := time.Now()
		release(t, lock)
		select {
		case r := <-got:
			require.NoError(t, r.err)
			require.Equal(t, i, r.waiter, "in order")
			t.Logf("handed over after %v", time.Since(start))
			lock = r.lock
		case <-time.After(20 * time.Second):
			t.Fatal("not notified")
		}
	}
	release(t, lock)
	eventually(t, func() bool { return len(server.Strings(listeners)) == 0 }, "an idle Locker has no connection")
}

// The user's pool may have a function for notifications. They must reach the waiter all the same.
func TestReleaseNotifiesAWaiterWhosePoolHasACallback(t *testing.T) {
	t.Parallel()
	server := database(t)
	lock := acquire(t, open(t, connect(t, server.URL()), fencelock.TTL(time.Hour)), "n")
	callback := func(c *pgxpool.Config) {
		c.ConnConfig.OnNotification = func(*pgconn.PgConn, *pgconn.Notification) {}
	}
	onlyNotified := fencelock.Backoff(time.Hour, time.Hour)
	waiter := open(t, connect(t, server.URL(), callback), fencelock.TTL(time.Hour), onlyNotified)
	got := testlock.Want(t, func() int { return len(server.Strings(listeners)) }, waiter, "n")
	<-time.After(100 * time.Millisecond) // now it is certainly not just beginning to listen
	release(t, lock)
	release(t, testlock.Receive(t, got))
}

// One statement and one commit for an acquire, and for a release.
func TestCostOfACycle(t *testing.T) {
	t.Parallel()
	server := database(t)
	var n atomic.Int64
	l := open(t, connect(t, server.URL(), traced(&n)), fencelock.TTL(time.Hour))
	cycle(t, l, "n") // the first use looks for a pooler
	before := n.Load()
	const cycles = 50
	for range cycles {
		cycle(t, l, "n")
	}
	require.EqualValues(t, 2*cycles, n.Load()-before)
	before = n.Load()
	lock := acquire(t, l, "n")
	for range 10 {
		_, err := l.TryAcquire(long(t), "n")
		require.ErrorIs(t, err, fencelock.ErrHeld)
	}
	require.EqualValues(t, 1, n.Load()-before, "a hold in this process refuses without a trip")
	release(t, lock)
}

// A row that another transaction has locked is passed over, not waited for.
func TestTryAnyPassesOverALockedRow(t *testing.T) {
	t.Parallel()
	server := database(t)
	l := open(t, connect(t, server.URL()))
	cycle(t, l, "locked")
	defer stick(t, server, "fencelock/locked")()
	_, err := l.TryAny(long(t), "locked")
	require.ErrorIs(t, err, fencelock.ErrHeld)
	lock, err := l.TryAny(long(t), "locked", "free")
	require.NoError(t, err)
	require.Equal(t, "free", lock.Name())
}
