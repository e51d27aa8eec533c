package pg_test

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgconn/ctxwatch"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/internal/test/testsql"
	"github.com/fencelock/fencelock/pg"
)

// While a grant waits for the synchronous standby, the client's connection breaks. pgx then cancels
// the wait, so the row shows a grant that the standby does not have.
func TestAGrantThatTheStandbyLacksDoesNotCount(t *testing.T) {
	t.Parallel()
	pair := testserver.PostgresPair(t, "synchronous_standby_names=*")
	migrate(t, pair.Primary)
	p := testserver.NewProxy(t, pair.Primary.Addr())
	l := open(t, connect(t, pair.Primary.Via(p.Addr())))
	cycle(t, l, "n")
	pair.Link.Cut()
	ctx, cancel := context.WithCancel(long(t))
	defer cancel()
	result := make(chan error, 1)
	go func() {
		_, err := l.TryAcquire(ctx, "n")
		result <- err
	}()
	waitsForStandby := func() []string {
		return pair.Primary.Strings("SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep'")
	}
	var first []string
	eventually(t, func() bool { first = waitsForStandby(); return len(first) == 1 }, "the grant waits")
	p.Retarget(pair.Primary.Addr()) // closes the connections
	eventually(t, func() bool {
		now := waitsForStandby()
		return len(result) > 0 || len(now) > 0 && !slices.Contains(now, first[0])
	}, "the call returns, or waits for the standby again")
	require.Empty(t, result, "after a promotion, there would be two holders")
	pair.Link.Heal()
	require.NoError(t, <-result)

	// A pool may answer the end of a ctx with a cancel request and wait for the reply, which is success.
	tokens, err := pg.NewOptimisticTokens(connect(t, pair.Primary.URL(), func(c *pgxpool.Config) {
		c.ConnConfig.BuildContextWatcherHandler = func(c *pgconn.PgConn) ctxwatch.Handler {
			return &pgconn.CancelRequestContextWatcherHandler{Conn: c, DeadlineDelay: time.Minute}
		}
	}))
	require.NoError(t, err)
	pair.Link.Cut()
	defer pair.Link.Heal()
	go func() {
		_, failure := tokens.Next(ctx, "m")
		result <- failure
	}()
	eventually(t, func() bool { return len(waitsForStandby()) > 0 }, "the token waits")
	cancel()
	require.ErrorIs(t, <-result, context.Canceled)
}

// After a failover, the address leads to the new primary, but old connections stay with a server that
// is read-only.
func TestReadOnlyConnectionsAreNotUsedAgain(t *testing.T) {
	t.Parallel()
	pair := testserver.PostgresPair(t)
	migrate(t, pair.Primary)
	pair.WaitSynced()
	pair.Primary.Exec("CREATE ROLE demoted LOGIN IN ROLE fencelock; ALTER ROLE demoted SET default_transaction_read_only = on")
	for former, lead := range map[string]func(*pgx.ConnConfig){
		"a standby": func(c *pgx.ConnConfig) { c.Port = connect(t, pair.Standby.URL()).Config().ConnConfig.Port },
		"read-only": func(c *pgx.ConnConfig) { c.User = "demoted" },
	} {
		var over atomic.Bool
		stalePool := func() *pgxpool.Pool {
			over.Store(false)
			pool := connect(t, pair.Primary.URL(), func(c *pgxpool.Config) {
				c.BeforeConnect = func(_ context.Context, c *pgx.ConnConfig) error {
					if !over.Load() {
						lead(c)
					}
					return nil
				}
			})
			for _, tx := range []pgx.Tx{begin(t, pool), begin(t, pool), begin(t, pool)} {
				require.NoError(t, tx.Rollback(long(t)))
			}
			return pool
		}
		for style := range styles {
			l := locker(t, style, stalePool())
			if style != "lease" { // its own connection is stale, too
				_, err := l.Acquire(long(t), former)
				require.ErrorContains(t, err, "connect to the primary", "%s, %s", former, style)
			}
			over.Store(true)
			cycle(t, l, former)
			_, err := l.Status(long(t), former)
			require.NoError(t, err, "%s, %s", former, style)
		}
		tokens, err := pg.NewTokens(stalePool())
		require.NoError(t, err)
		over.Store(true)
		_, err = tokens.Next(long(t), former)
		require.NoError(t, err, former)
	}
}

// Each reply takes a tenth of the TTL. The pool checks a connection that was idle before it lends it,
// which costs a round trip, too.
func TestLocksWorkWhenRepliesAreSlow(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	const ttl = 10 * time.Second
	db := database(t)
	var all sync.WaitGroup
	for style := range styles {
		all.Go(func() {
			t.Run(style, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), 4*ttl)
				defer cancel()
				p := testserver.NewProxy(t, db.Addr())
				p.Delay(testserver.ToClient, ttl/10, 0)
				var releasing atomic.Bool // then the pool checks for certain, and not only after a stall
				pool := connect(t, db.Via(p.Addr()), func(c *pgxpool.Config) {
					c.ConnConfig.ConnectTimeout = ttl
					c.ShouldPing = func(_ context.Context, p pgxpool.ShouldPingParams) bool {
						return releasing.Load() || p.IdleDuration > time.Second
					}
				})
				observe, results := renewals()
				l := locker(t, style, pool, fencelock.TTL(ttl), observe)
				lock, err := l.Acquire(ctx, style)
				require.NoError(t, err)
				renewed(t, lock, results)
				renewed(t, lock, results)
				releasing.Store(true)
				testsql.ReleaseOnASlowLink(t, lock, p, ttl/10)
				s, err := locker(t, style, connect(t, db.URL())).Status(ctx, style)
				require.NoError(t, err)
				require.False(t, s.Held)
			})
		})
	}
	all.Wait()
}
