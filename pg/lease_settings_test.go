package pg_test

import (
	"context"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/pg"
)

// A role may have short time-outs. If a statement has to wait for a row for longer than that, it is sent again.
func TestLeaseIgnoresTimeoutsOfTheRole(t *testing.T) {
	t.Parallel()
	server := database(t)
	for _, setting := range []string{"lock_timeout", "statement_timeout"} {
		l := open(t, connect(t, server.URL(), param(setting, "100")))
		cycle(t, l, setting)
		whileLocked := func(f func() error) error {
			unlock := stick(t, server, "fencelock/"+setting)
			time.AfterFunc(500*time.Millisecond, unlock)
			return f()
		}
		var lock fencelock.Lock
		require.NoError(t, whileLocked(func() (err error) { lock, err = l.Acquire(long(t), setting); return err }), setting)
		require.NoError(t, whileLocked(func() error { return lock.Release(long(t)) }), setting)
	}
}

// A connection of the pool may have ended while nobody used it.
func TestLeaseSurvivesDeadConnectionsOfThePool(t *testing.T) {
	t.Parallel()
	server := database(t)
	pool := connect(t, server.URL(), param("application_name", "the pool"))
	l := open(t, pool)
	cycle(t, l, "n")
	endAll := func() {
		var conns []*pgxpool.Conn
		for range 4 {
			c, err := pool.Acquire(long(t))
			require.NoError(t, err)
			conns = append(conns, c)
		}
		for _, c := range conns {
			c.Release()
		}
		const connections = "FROM pg_stat_activity WHERE application_name = 'the pool' AND datname = current_database()"
		server.Exec("SELECT pg_terminate_backend(pid) " + connections)
		eventually(t, func() bool { return server.Strings("SELECT count(*) " + connections)[0] == "0" }, "the connections end")
	}
	for range 3 {
		endAll()
		lock, err := l.Acquire(long(t), "n")
		require.NoError(t, err)
		endAll()
		require.NoError(t, lock.Release(long(t)))
	}
}

// A pooler in transaction mode may be put between a running program and its server.
func TestAPoolerMayBeAddedLater(t *testing.T) {
	t.Parallel()
	server := database(t)
	bouncer := testserver.PgBouncer(t, server, "default_pool_size=5")
	var added atomic.Bool
	pool := connect(t, server.URL(), noCancel, func(c *pgxpool.Config) {
		dial := c.ConnConfig.DialFunc
		c.ConnConfig.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
			if added.Load() {
				addr = bouncer.Addr()
			}
			return dial(ctx, network, addr)
		}
	})
	l := open(t, pool)
	cycle(t, l, "n")
	added.Store(true)
	pool.Reset()
	var all sync.WaitGroup
	for g := range 10 {
		all.Go(func() {
			for range 10 {
				lock, err := l.Acquire(long(t), fmt.Sprint(g))
				if err == nil {
					err = lock.Release(long(t))
				}
				if err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	all.Wait()
}

// Processes may die while they wait. They delay the others only once, however many they are.
func TestDeadWaitersDelayTheOthersOnce(t *testing.T) {
	t.Parallel()
	server := database(t)
	ttl := fencelock.TTL(time.Hour) // a dead waiter must not cost a TTL
	holder, waiter := open(t, connect(t, server.URL()), ttl), open(t, connect(t, server.URL()), ttl)
	lock := acquire(t, holder, "n")
	server.Exec("UPDATE fencelock_locks SET queue = ARRAY[gen_random_uuid(), gen_random_uuid(), gen_random_uuid()]")
	for _, queue := range []string{"4", "1"} {
		got := make(chan fencelock.Lock, 1)
		go func() {
			lock, err := waiter.Acquire(long(t), "n")
			if err != nil {
				t.Error(err)
			}
			got <- lock
		}()
		eventually(t, func() bool { return queueOf(server, "n") == queue }, "it waits")
		start := time.Now()
		release(t, lock)
		lock = <-got
		require.NotNil(t, lock)
		t.Logf("with %s in the queue, the lock was handed over after %v", queue, time.Since(start))
		require.Less(t, time.Since(start), 15*time.Second)
		require.Equal(t, "0", queueOf(server, "n"))
		holder, waiter = waiter, holder
	}
	release(t, lock)
}

// Break ends a lock that a session holds, even if others have got tokens for the same name, or if the lock has been held
// for so long that Prune could take its row for an old one.
func TestBreakFindsTheSession(t *testing.T) {
	t.Parallel()
	server := database(t)
	pool := connect(t, server.URL())
	tokens, err := pg.NewTokens(pool)
	require.NoError(t, err)
	optimistic, err := pg.NewOptimisticTokens(pool)
	require.NoError(t, err)
	for style, create := range map[string]func(*pgxpool.Pool, ...fencelock.Option) (*pg.Locker, error){"advisory": pg.NewAdvisory, "row": pg.NewRow} {
		l, err := create(pool)
		require.NoError(t, err)
		t.Cleanup(func() { _ = l.Close(long(t)) })
		for what, happens := range map[string]func(){
			"others got tokens": func() {
				for _, source := range []*pg.Tokens{tokens, optimistic} {
					_, err := source.Next(long(t), style)
					require.NoError(t, err)
				}
			},
			"pruned": func() {
				server.Exec("UPDATE fencelock_locks SET token = token - $1::bigint WHERE name = $2", (8 * 24 * time.Hour).Microseconds(), "fencelock/"+style)
				_, err := pg.Prune(long(t), pool)
				require.NoError(t, err)
			},
		} {
			lock := acquire(t, l, style)
			happens()
			require.NoError(t, l.Break(long(t), style, lock.Token()), "%s, %s", style, what)
			select {
			case <-lock.Lost():
			case <-time.After(20 * time.Second):
				t.Fatalf("%s, %s: Break returned nil, but the lock is still held", style, what)
			}
		}
	}
}
