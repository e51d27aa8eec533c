package pg_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testpg"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/pg"
)

func TestCheck(t *testing.T) {
	t.Parallel()
	for style := range styles {
		t.Run(style, func(t *testing.T) {
			if style != "lease" && testing.Short() {
				t.Skip("long: make test-long runs it")
			}
			t.Parallel()
			testpg.RunCheck(t, func(t testing.TB, url string, opts ...fencelock.Option) fencelock.Locker {
				return locker(t, style, connect(t, url, func(c *pgxpool.Config) { c.MaxConns = 4 }), opts...)
			})
		})
	}
}

func TestRowSecurityIsAWarningOnlyForTheLocksThatNeedTheTable(t *testing.T) {
	t.Parallel()
	db := database(t)
	db.Exec("ALTER TABLE fencelock_rows ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY")
	pool := connect(t, db.URL())
	testlock.Check(t, open(t, pool)).Require(t, "row-security", fencelock.LevelUnknown, "CREATE POLICY")
	testlock.Check(t, locker(t, "row", pool)).Require(t, "row-security", fencelock.LevelWarning)
}

func TestCheckBehindAPooler(t *testing.T) {
	t.Parallel()
	db := database(t)
	behind := func(t *testing.T, style string, settings ...string) testlock.Findings {
		t.Parallel()
		return testlock.Check(t, locker(t, style, connect(t, testserver.PgBouncer(t, db, settings...).URL(), noCancel), fencelock.Prefix(t.Name())))
	}
	for _, style := range sessionStyles {
		t.Run(style+" in transaction mode", func(t *testing.T) {
			all := behind(t, style)
			all.Require(t, "trial", fencelock.LevelUnknown, "pooler")
			all.Require(t, "pooler", fencelock.LevelFailure, "pool_mode = session")
			all.Require(t, "tables", fencelock.LevelOK)
		})
		t.Run(style+" in session mode", func(t *testing.T) {
			all := behind(t, style, "pool_mode=session")
			all.Require(t, "trial", fencelock.LevelOK)
			all.Require(t, "pooler", fencelock.LevelOK, "there is a pooler")
		})
	}
	t.Run("lease", func(t *testing.T) {
		if testing.Short() {
			t.Skip("long: make test-long runs it")
		}
		all := behind(t, "lease")
		all.Require(t, "trial", fencelock.LevelOK)
		all.Require(t, "pooler", fencelock.LevelOK, "there is a pooler")
		all.Require(t, "wake-up", fencelock.LevelWarning, "LISTEN")
	})
	t.Run("full", func(t *testing.T) {
		if testing.Short() {
			t.Skip("long: make test-long runs it")
		}
		all := behind(t, "advisory", "pool_mode=session", "default_pool_size=2")
		all.Require(t, "pooler", fencelock.LevelWarning, "default_pool_size")
	})
}

func TestCheckOfSessionLocksLooksAtTheirTables(t *testing.T) {
	t.Parallel()
	db := database(t)
	pool := connect(t, db.URL())
	db.Exec("ALTER TABLE fencelock_epoch SET LOGGED")
	testlock.Check(t, locker(t, "advisory", pool)).Require(t, "tables", fencelock.LevelWarning, "SET UNLOGGED")
	db.Exec("DROP TABLE fencelock_rows")
	testlock.Check(t, locker(t, "row", pool)).Require(t, "tables", fencelock.LevelFailure, "missing")
}

func TestCheckAsksAboutTenants(t *testing.T) {
	t.Parallel()
	db := tenants(t)
	findings, err := open(t, connect(t, db.URL(), perTenant)).Check(asTenant(t, "a"))
	require.NoError(t, err)
	all := testlock.Findings(findings)
	all.Require(t, "schemas", fencelock.LevelUnknown, "3 schemas")
	all.Require(t, "trial", fencelock.LevelOK)
	require.Empty(t, db.Strings("SELECT name FROM public.fencelock_locks"), "the trial runs in the caller's schema")
}

// loans is a tracer that notices if a pool lends two connections at a time.
type loans struct {
	open       atomic.Int64
	overlapped atomic.Bool
}

func (*loans) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	return ctx
}

func (*loans) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

func (l *loans) TraceAcquireStart(ctx context.Context, _ *pgxpool.Pool, _ pgxpool.TraceAcquireStartData) context.Context {
	if l.open.Add(1) > 1 {
		l.overlapped.Store(true)
	}
	return ctx
}

func (l *loans) TraceAcquireEnd(_ context.Context, _ *pgxpool.Pool, data pgxpool.TraceAcquireEndData) {
	if data.Err != nil {
		l.open.Add(-1)
	}
}

func (l *loans) TraceRelease(*pgxpool.Pool, pgxpool.TraceReleaseData) { l.open.Add(-1) }

func TestCheckLeavesRoomInASmallPool(t *testing.T) {
	t.Parallel()
	for style := range styles {
		t.Run(style, func(t *testing.T) {
			t.Parallel()
			var opened atomic.Int64
			var lent loans
			pool := connect(t, database(t).URL(), func(c *pgxpool.Config) {
				c.MaxConns, c.ConnConfig.Tracer = 2, &lent
				c.BeforeConnect = func(context.Context, *pgx.ConnConfig) error { opened.Add(1); return nil }
			})
			testlock.Check(t, locker(t, style, pool, fencelock.TTL(time.Hour))).Require(t, "trial", fencelock.LevelOK)
			// The pool may have replaced its connection. A waiter that gets the lock cancels its query for
			// the holder, and pgx closes the connection of a cancelled query.
			require.False(t, lent.overlapped.Load(), "the other connection was never needed")
			outside := opened.Load() - pool.Stat().NewConnsCount()
			require.LessOrEqual(t, outside, int64(6), "one to look for a pooler, and those of the trial")
		})
	}
}

func TestListOfSessionLocksRefusesAStandby(t *testing.T) {
	t.Parallel()
	pair := testserver.PostgresPair(t)
	require.NoError(t, pg.Migrate(long(t), connect(t, pair.Primary.URL())))
	pair.WaitSynced()
	var last error
	for _, err := range locker(t, "advisory", connect(t, pair.Standby.URL())).List(long(t), "") {
		last = err
	}
	require.ErrorContains(t, last, "connect to the primary")
}
