package mistakes

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/mem"
	"github.com/fencelock/fencelock/pg"
)

func TestMain(m *testing.M) { testserver.Main(m) }

func openPool(t *testing.T, server *testserver.Postgres) *pgxpool.Pool {
	pool, err := pgxpool.New(t.Context(), server.URL())
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	return pool
}

// openShop returns a database in which there is one mug to sell.
func openShop(t *testing.T) (*testserver.Postgres, *pgxpool.Pool) {
	server := testserver.SharedPostgres(t).NewDatabase(t)
	work := openPool(t, server)
	require.NoError(t, pg.Migrate(t.Context(), work))
	server.Exec(`
		CREATE TABLE stock (mugs int);
		CREATE TABLE sales (id bigint GENERATED ALWAYS AS IDENTITY);
		CREATE TABLE customers (id bigint);
		INSERT INTO stock VALUES (1);
		GRANT ALL ON stock, sales, customers TO fencelock`)
	return server, work
}

type seller func(context.Context, fencelock.Locker, *pgxpool.Pool) error

// sellTwice lets two processes sell the only mug. The second waits for the lock while the first has it. It returns how
// many mugs were sold. With overlap, the first commit lasts until the second sale, but at most ten seconds.
func sellTwice(t *testing.T, f seller, overlap bool) string {
	server, db := openShop(t)
	// Each commit of a sale takes a while.
	server.Exec(`
		CREATE FUNCTION wait() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_sleep(0.3); RETURN NULL; END $$;
		CREATE CONSTRAINT TRIGGER slow AFTER INSERT ON sales DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION wait()`)
	if overlap {
		server.Exec(`
			CREATE OR REPLACE FUNCTION wait() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$ BEGIN
				FOR i IN 1..1000 LOOP
					EXIT WHEN (SELECT last_value FROM sales_id_seq) > 1;
					PERFORM pg_sleep(0.01);
				END LOOP;
				RETURN NULL;
			END $$`)
	}
	locks := mem.NewServer()
	first, second, other := newMem(t, locks), newMem(t, locks), newMem(t, locks)
	lock, err := other.Acquire(t.Context(), "mugs")
	require.NoError(t, err)
	results := make(chan error, 2)
	for i, locker := range []*mem.Locker{first, second} {
		go func() { results <- f(t.Context(), locker, db) }()
		require.Eventually(t, func() bool {
			status, err := other.Status(t.Context(), "mugs")
			return err == nil && status.Waiters == i+1
		}, 30*time.Second, time.Millisecond)
	}
	require.NoError(t, lock.Release(t.Context()))
	for range 2 {
		if err := <-results; err != nil {
			require.ErrorIs(t, err, errSoldOut)
		}
	}
	return server.Strings("SELECT count(*) FROM sales")[0]
}

func TestTheLastMugIsSoldOnceOnlyIfTheLockEnclosesTheTransaction(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		sell seller
		sold string
	}{
		"right":                    {sell, "1"},
		"committed after release":  {sellAndCommitLate, "2"},
		"begun before the acquire": {sellFromOldSnapshot, "2"},
	} {
		t.Run(name, func(t *testing.T) { require.Equal(t, c.sold, sellTwice(t, c.sell, c.sold == "2")) })
	}
}

func TestForgottenReleaseKeepsTheLockUntilTheProcessEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, locks := t.Context(), mem.NewServer()
		mine, others := newMem(t, locks), newMem(t, locks)
		failed := errors.New("the disk is full")
		report := func(context.Context) error { return failed }

		require.ErrorIs(t, reportAndRelease(ctx, mine, report), failed)
		require.ErrorIs(t, reportAndForget(ctx, mine, report), failed)
		time.Sleep(time.Hour)
		_, err := others.TryAcquire(ctx, "report")
		require.ErrorIs(t, err, fencelock.ErrHeld)
	})
}

func TestNestedWithLockFailsAtOnce(t *testing.T) {
	locker := newMem(t, mem.NewServer())
	err := payNested(t.Context(), locker, func(context.Context) error { t.Error("called"); return nil })
	require.ErrorContains(t, err, "inside another WithLock for the same lock")
}

func TestMisspelledFenceAdmitsEverything(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	_, db := openShop(t)
	admit := func(name string, token fencelock.Token) error {
		return pg.WithFence(ctx, db, name, token, func(pgx.Tx) error { return nil })
	}
	require.NoError(t, admit("mugs", 34))
	require.ErrorIs(t, admit("mugs", 33), fencelock.ErrStale)
	require.NoError(t, admit("mug", 33), "nobody has ever used this name")
}

func TestFinishedWorkIsNotRepeated(t *testing.T) {
	server := mem.NewServer()
	locker := newMem(t, server, fencelock.TTL(time.Hour))
	committed := 0
	require.Equal(t, "sold", order(t.Context(), locker, func(context.Context, fencelock.Token) error {
		committed++
		server.Expire("mugs")
		return nil
	}))
	require.Equal(t, 1, committed)
	require.Equal(t, "please try again", order(t.Context(), locker, func(context.Context, fencelock.Token) error {
		return fencelock.ErrStale
	}))
	require.Equal(t, "we will tell you by mail", order(t.Context(), locker, func(context.Context, fencelock.Token) error {
		return pg.ErrCommitUnknown
	}))
	require.Equal(t, "we will tell you by mail", order(t.Context(), locker, func(context.Context, fencelock.Token) error {
		server.Expire("mugs") // the error also matches ErrLost
		return pg.ErrCommitUnknown
	}))
}

// While the work uses all connections of its pool, its lock can only be renewed through another pool.
func TestWorkThatUsesUpThePoolLosesItsLock(t *testing.T) {
	t.Parallel()
	for name, same := range map[string]bool{"the same pool": true, "another pool": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx := t.Context()
			server, work := openShop(t)
			pool := openPool(t, server)
			ttl := time.Hour
			if same {
				pool, ttl = work, 2*time.Second
			}
			var renewals atomic.Int32
			locker, err := pg.NewLease(pool, fencelock.TTL(ttl), fencelock.Observe(func(_ context.Context, e fencelock.Event) {
				if e.Kind == fencelock.EventRenew && e.Err == nil {
					renewals.Add(1)
				}
			}))
			require.NoError(t, err)
			defer locker.Close(context.Background())
			lock, err := locker.Acquire(ctx, "mugs")
			require.NoError(t, err)
			var busy []*pgxpool.Conn
			for range work.Config().MaxConns {
				c, err := work.Acquire(ctx)
				require.NoError(t, err)
				busy = append(busy, c)
			}
			before := renewals.Load()
			assert.Eventually(t, func() bool {
				lease.RenewNow(lock)
				return lock.Err() != nil || !same && renewals.Load() > before
			}, 30*time.Second, 10*time.Millisecond, "lost or renewed")
			lost := lock.Err() != nil
			for _, c := range busy {
				c.Release()
			}
			require.Equal(t, same, lost)
			require.Equal(t, lost, errors.Is(lock.Release(ctx), fencelock.ErrLost))
		})
	}
}
