package testpg

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/locktest"
	"github.com/fencelock/fencelock/pg"
)

// RunCarts tests WithLocks on the leases of a client.
func RunCarts(t *testing.T, c Client) {
	t.Run("Faults", c.eachRequestOfACartFails)
	for name, test := range map[string]func(*testing.T, *testserver.Postgres){
		"TakesThreeRequests":        c.aCartTakesThreeRequests,
		"OfTwoNamesIsNoBatch":       c.twoNamesAreNoBatch,
		"IsCancelled":               c.aCancelledCartLeavesNothing,
		"TakesNoLaterName":          c.aCartTakesNoLaterName,
		"ObeysItsOptions":           c.aCartObeysItsOptions,
		"ReportsALoss":              c.aCartReportsALoss,
		"LosesTheReplyToItsRelease": c.aLostReplyToTheReleaseIsNoLoss,
		"ReleasesOnADeadConnection": c.aDeadConnectionHidesNoLoss,
		"NeverHearsOfItsRelease":    c.anUnansweredReleaseIsNoLoss,
		"NeverHearsOfASkippedRow":   c.aSkippedRowInventsNoLoss,
		"MeetsItsOwnRenewal":        c.aBriefLockOnAllRowsCostsFewRequests,
		"MeetsALockedRow":           c.aLockedRowDelaysOnlyItsOwnResult,
		"OutlastsStatementTimeout":  c.aCartOutlastsStatementTimeout,
		"Overlapping": func(t *testing.T, db *testserver.Postgres) {
			testlock.OverlappingCarts(t, func() fencelock.Locker { return c.Lease(t, db.URL()) })
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := testserver.EmptyPostgres(t)
			createTables(t, db)
			test(t, db)
		})
	}
}

// cartOf returns sorted names that an array literal must quote.
func cartOf(stem string, n int) (names []string) {
	for i := range n {
		names = append(names, fmt.Sprintf("%02d {\"a\\,é\x00 %s", i, stem))
	}
	return names
}

func sellNothing(context.Context, []fencelock.Token) error { return nil }

func skipTimeouts(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for a real timeout")
	}
}

func leased(db *testserver.Postgres) []string {
	return db.Strings("SELECT name FROM fencelock_locks WHERE owner IS NOT NULL ORDER BY name")
}

func (c Client) aCartTakesThreeRequests(t *testing.T, db *testserver.Postgres) {
	c.eachRoute(t, db, func(t *testing.T, r *relay, url string) {
		l := c.Lease(t, url, fencelock.TTL(time.Hour), pg.Schema("public"))
		require.NoError(t, fencelock.WithLocks(t.Context(), l, cartOf("prepares", 3), sellNothing))
		for range 2 { // new names, and then known ones
			r.reset(nil)
			require.NoError(t, fencelock.WithLocks(t.Context(), l, cartOf(t.Name(), 20), func(context.Context, []fencelock.Token) error {
				require.Equal(t, `fencelock/19 {\"a\\,\u00e9\x00 `+t.Name(), leased(db)[19])
				return nil
			}))
			require.Equal(t, 3, len(r.reset(nil)))
			require.Empty(t, leased(db))
		}
	})
}

// Through a wrapper, the names go in turn.
func (c Client) twoNamesAreNoBatch(t *testing.T, db *testserver.Postgres) {
	r := newRelay(t, db.Addr())
	l := c.Lease(t, db.Via(r.addr())+c.Pooler, fencelock.TTL(time.Hour), pg.Schema("public"))
	statements := func(through fencelock.Locker, names []string) (all []string) {
		r.reset(nil)
		require.NoError(t, fencelock.WithLocks(t.Context(), through, names, sellNothing))
		for _, request := range r.reset(nil) {
			all = append(all, regexp.MustCompile(`(?s)(UPDATE|INSERT).*RETURNING`).FindString(string(request)))
		}
		return all
	}
	testlock.Cycle(t, l, "connects")
	for n := 1; n <= 2; n++ {
		inTurn := statements(struct{ fencelock.Locker }{l}, cartOf("", n))
		require.Len(t, inTurn, 2*n)
		require.Equal(t, inTurn, statements(l, cartOf("", n)))
	}
}

// Only the cancellation can end the wait for the batch within an hour.
func (c Client) aCancelledCartLeavesNothing(t *testing.T, db *testserver.Postgres) {
	r, result := newRelay(t, db.Addr()), make(chan error, 1)
	defer r.close()
	l := c.Lease(t, db.Via(r.addr())+c.Pooler, fencelock.TTL(time.Hour), pg.Schema("public"))
	testlock.Cycle(t, l, "connects")
	r.reset(only(2, unheard))
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	go func() { result <- fencelock.WithLocks(ctx, l, cartOf("", 5), sellNothing) }()
	testlock.Eventually(t, func() bool { return len(leased(db)) == 5 }, "the batch has committed")
	cancel()
	cancelled := time.Now()
	require.ErrorIs(t, <-result, context.Canceled)
	t.Log("the call has returned after", time.Since(cancelled))
	require.NoError(t, l.(locktest.Locker).Close(testlock.Long(t)))
	require.Empty(t, leased(db))
}

func (c Client) aCartTakesNoLaterName(t *testing.T, db *testserver.Postgres) {
	l, names := c.Lease(t, db.URL()), cartOf("", 8)
	holder, result := testlock.Acquire(t, c.Lease(t, db.URL()), names[3]), make(chan error, 1)
	go func() { result <- fencelock.WithLocks(t.Context(), l, names, sellNothing) }()
	testlock.Eventually(t, func() bool {
		return len(db.Strings("SELECT name FROM fencelock_locks WHERE queue <> '{}'")) == 1
	}, "the call waits")
	require.Len(t, db.Strings("SELECT name FROM fencelock_locks"), 4)
	testlock.Release(t, holder)
	require.NoError(t, <-result)
}

func (c Client) aCartObeysItsOptions(t *testing.T, db *testserver.Postgres) {
	l, least := c.Lease(t, db.URL()), fencelock.Token(time.Now().Add(time.Hour).UnixMicro())
	for _, opt := range []fencelock.Option{fencelock.MinToken(least), fencelock.MinHold(time.Hour)} {
		require.NoError(t, fencelock.WithLocks(t.Context(), l, cartOf("", 5), func(_ context.Context, tokens []fencelock.Token) error {
			require.Greater(t, slices.Min(tokens), least)
			least = slices.Min(tokens)
			return nil
		}, opt))
	}
	require.Len(t, leased(db), 5)
}

func (c Client) aCartReportsALoss(t *testing.T, db *testserver.Postgres) {
	r, names := newRelay(t, db.Addr()), cartOf("", 5)
	l := c.Lease(t, db.Via(r.addr())+c.Pooler, fencelock.TTL(time.Hour), pg.Schema("public"))
	err := fencelock.WithLocks(t.Context(), l, names, func(ctx context.Context, tokens []fencelock.Token) error {
		require.NoError(t, l.(fencelock.Breaker).Break(ctx, names[2], tokens[2]))
		testlock.Acquire(t, c.Lease(t, db.URL()), names[2])
		r.reset(only(3, refused)) // the release and one read are enough
		return nil
	})
	var lost *fencelock.LostError
	require.ErrorAs(t, err, &lost)
	require.Equal(t, names[2], lost.Name)
	require.Len(t, leased(db), 1, "the next holder keeps its lease")
}

// The names are so busy that their rows forget our release after a few round trips. In the second
// round, the request that seemed lost has arrived by then.
func (c Client) aLostReplyToTheReleaseIsNoLoss(t *testing.T, db *testserver.Postgres) {
	r := newRelay(t, db.Addr())
	l := c.Lease(t, db.Via(r.addr())+c.Pooler, fencelock.TTL(time.Hour), pg.Schema("public"))
	for _, faults := range []map[int]fault{{1: lostReply}, {1: lostRequest, 2: refused, 5: refused}} {
		require.NoError(t, fencelock.WithLocks(t.Context(), l, cartOf("", 10), func(context.Context, []fencelock.Token) error {
			r.reset(func(n int, _ []byte) fault {
				if n == 6 {
					db.Exec("UPDATE fencelock_locks SET owner = NULL, released = '{}'")
				}
				return faults[n]
			})
			return nil
		}), faults)
		r.reset(nil)
		require.Empty(t, leased(db))
	}
}

// releaseUnanswered runs change just before a cart's release, whose connection falls silent.
func (c Client) releaseUnanswered(t *testing.T, db *testserver.Postgres, change string) error {
	skipTimeouts(t)
	r := newRelay(t, db.Addr())
	defer r.close()
	l := c.Lease(t, db.Via(r.addr())+c.Pooler, fencelock.TTL(6*time.Second), pg.Schema("public"))
	return fencelock.WithLocks(t.Context(), l, cartOf("", 5), func(context.Context, []fencelock.Token) error {
		db.Exec(change)
		r.reset(only(1, swallowed))
		return nil
	})
}

// reuse makes the row of a cart's second name look as if others had used it many times since.
const reuse = "UPDATE fencelock_locks SET owner = NULL, released = '{}', token = token + 32 WHERE name LIKE 'fencelock/01%'"

func (c Client) aDeadConnectionHidesNoLoss(t *testing.T, db *testserver.Postgres) {
	require.ErrorIs(t, c.releaseUnanswered(t, db, reuse), fencelock.ErrLost)
	require.Empty(t, leased(db))
}

func (c Client) anUnansweredReleaseIsNoLoss(t *testing.T, db *testserver.Postgres) {
	const release = "UPDATE fencelock_locks SET released = ARRAY[owner], owner = NULL;"
	require.NoError(t, c.releaseUnanswered(t, db, release+reuse))
}

// The release has skipped the row of the last name, because that was locked.
func (c Client) aSkippedRowInventsNoLoss(t *testing.T, db *testserver.Postgres) {
	const release = "UPDATE fencelock_locks SET released = ARRAY[owner], owner = NULL WHERE name NOT LIKE 'fencelock/04%';"
	require.NoError(t, c.releaseUnanswered(t, db, release+reuse))
	require.Empty(t, leased(db))
}

func (c Client) aLockedRowDelaysOnlyItsOwnResult(t *testing.T, db *testserver.Postgres) {
	skipTimeouts(t)
	l, names, result := c.Lease(t, db.URL(), fencelock.TTL(8*time.Second)), cartOf("", 5), make(chan error, 1)
	conn, err := pgx.Connect(t.Context(), db.URL())
	require.NoError(t, err)
	defer func() { _ = conn.Close(t.Context()) }()
	go func() {
		result <- fencelock.WithLocks(t.Context(), l, names, func(ctx context.Context, tokens []fencelock.Token) error {
			assert.NoError(t, l.(fencelock.Breaker).Break(ctx, names[1], tokens[1]))
			_, failure := conn.Exec(ctx, "BEGIN; SELECT FROM fencelock_locks WHERE name LIKE 'fencelock/03%' FOR UPDATE")
			return failure
		})
	}()
	testlock.Eventually(t, func() bool {
		return len(db.Strings("SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'")) > 0
	}, "the release waits for the row")
	_, err = l.TryAcquire(t.Context(), names[4])
	assert.NoError(t, err, "this name has been released")
	require.ErrorIs(t, <-result, fencelock.ErrLost)
}

// The Locker's own renewal locks all rows for a moment. To release them in turn could then take
// longer than WithLocks waits, which would hide the loss of the names in a later batch.
func (c Client) aBriefLockOnAllRowsCostsFewRequests(t *testing.T, db *testserver.Postgres) {
	r := newRelay(t, db.Addr())
	l := c.Lease(t, db.Via(r.addr())+c.Pooler, fencelock.TTL(time.Hour), pg.Schema("public"))
	for second, requests := range map[fault]int{passed: 4, lostReply: 6} {
		conn, err := pgx.Connect(t.Context(), db.URL())
		require.NoError(t, err)
		defer func() { _ = conn.Close(t.Context()) }()
		require.NoError(t, fencelock.WithLocks(t.Context(), l, cartOf("", 20), func(ctx context.Context, _ []fencelock.Token) error {
			_, err = conn.Exec(ctx, "BEGIN; SELECT FROM fencelock_locks FOR UPDATE")
			r.reset(func(n int, _ []byte) fault {
				if n == 3 { // the first single release
					assert.NoError(t, conn.Close(t.Context()))
				}
				return only(4, second)(n, nil)
			})
			return err
		}))
		require.Equal(t, requests, len(r.reset(nil)), second)
		require.Empty(t, leased(db))
	}
}

// The trigger stands for a statement_timeout that is enough for one row, but not for several.
func (c Client) aCartOutlastsStatementTimeout(t *testing.T, db *testserver.Postgres) {
	skipTimeouts(t)
	db.Exec(`CREATE FUNCTION time_out() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
			IF count(*) > 1 FROM changed THEN PERFORM pg_sleep(0.2); RAISE query_canceled; END IF;
			RETURN NULL;
		END $$;
		CREATE TRIGGER time_out AFTER UPDATE ON fencelock_locks REFERENCING NEW TABLE AS changed
			FOR EACH STATEMENT EXECUTE FUNCTION time_out()`)
	l := c.Lease(t, db.URL())
	for range 2 { // the second round also fails to take them at once
		require.NoError(t, fencelock.WithLocks(t.Context(), l, cartOf("", 5), sellNothing))
		require.Empty(t, leased(db))
	}
}
