package sql

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	driver "github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/mysql"
	"github.com/fencelock/fencelock/pg"
	"github.com/fencelock/fencelock/pg/pgsql"
)

// trips has the round trips of a job. A fresh cart has no row yet. A held name is freed as soon as
// the job has met its holder.
type trips struct{ known, fresh, held int64 }

// countedJob is a job of the pages behind a proxy.
type countedJob struct {
	run  func(id int64) error
	hold func(id int64) (release func()) // as another process, without the proxy
}

// tripMeter counts the round trips of jobs.
type tripMeter struct {
	testserver.TripCounter
	onReply atomic.Pointer[func()]
}

func newTripMeter() *tripMeter {
	m := new(tripMeter)
	m.BeforeReply = func() {
		if f := m.onReply.Load(); f != nil {
			(*f)()
		}
	}
	return m
}

// measure returns medians, which leave out connecting, preparing and background requests. The
// holder of a name leaves before the job gets reply number refusal.
func (m *tripMeter) measure(t *testing.T, job countedJob, refusal int64) trips {
	const rounds = 15
	count := func(id int64) int64 {
		m.Store(0)
		require.NoError(t, job.run(id))
		return m.Load()
	}
	var known, fresh, held []int64
	for id := range int64(rounds) {
		fresh = append(fresh, count(id))
		known = append(known, count(id))
		release := job.hold(id)
		m.onReply.Store(new(func() {
			if m.Load() == refusal {
				release()
			}
		}))
		held = append(held, count(id))
		m.onReply.Store(nil)
	}
	median := func(counts []int64) int64 { return slices.Sorted(slices.Values(counts))[rounds/2] }
	return trips{known: median(known), fresh: median(fresh), held: median(held)}
}

func fillInvoices(t *testing.T, admin *sql.DB) {
	execute(t, admin, carts)
	execute(t, admin, invoices)
	for id := range 20 {
		execute(t, admin, fmt.Sprintf("INSERT INTO invoices (id) VALUES (%d)", id))
	}
}

// holdInvoice holds a lock in a transaction of admin.
func holdInvoice(t *testing.T, admin *sql.DB, lock func(*sql.Tx, string) error) func(int64) func() {
	return func(id int64) func() {
		tx, err := admin.BeginTx(t.Context(), &sql.TxOptions{Isolation: sql.LevelReadCommitted})
		require.NoError(t, err)
		require.NoError(t, lock(tx, fmt.Sprint("invoices/", id)))
		return func() { assert.NoError(t, tx.Commit()) }
	}
}

func holdCart(t *testing.T, other fencelock.Locker) func(int64) func() {
	return func(id int64) func() {
		lock, err := other.Acquire(t.Context(), fmt.Sprint("carts/", id), fencelock.TTL(time.Hour))
		require.NoError(t, err)
		return func() { assert.NoError(t, lock.Release(context.Background())) }
	}
}

// docs/performance.md has these counts.
func TestRoundTripsOfThePagesOnPostgres(t *testing.T) {
	t.Parallel()
	skipIfShort(t)
	ctx, server, m := t.Context(), testserver.SharedPostgres(t).NewDatabase(t), newTripMeter()
	admin, err := sql.Open("pgx", server.URL())
	require.NoError(t, err)
	t.Cleanup(func() { admin.Close() })
	require.NoError(t, pgsql.Migrate(ctx, admin))
	fillInvoices(t, admin)
	pool, err := pgxpool.New(ctx, server.Via(m.NewProxy(t, server.Addr()).Addr()))
	require.NoError(t, err)
	t.Cleanup(pool.Close)

	assert.Equal(t, trips{known: 4, fresh: 4, held: 6}, m.measure(t, countedJob{
		run: func(id int64) error { return addToInvoice(ctx, pool, id, 1) },
		hold: holdInvoice(t, admin, func(tx *sql.Tx, name string) error {
			_, err := pgsql.TxLock(ctx, tx, name)
			return err
		}),
	}, 1), "WithTxLock")

	locker, err := pg.NewLease(pool)
	testlock.Open(t, locker, err)
	other, err := pgsql.NewLease(admin)
	assert.Equal(t, trips{known: 8, fresh: 10, held: 10}, m.measure(t, countedJob{
		run:  func(id int64) error { return addToCart(ctx, pool, locker, id, costs(1)) },
		hold: holdCart(t, testlock.Open(t, other, err)),
	}, 1), "a lease")
}

// docs/performance.md has these counts.
func TestRoundTripsOfThePagesOnMySQL(t *testing.T) {
	t.Parallel()
	skipIfShort(t)
	ctx, server, m := t.Context(), testserver.SharedMySQL(t).NewDatabase(t), newTripMeter()
	admin, err := sql.Open("mysql", server.DSN())
	require.NoError(t, err)
	t.Cleanup(func() { admin.Close() })
	require.NoError(t, mysql.Migrate(ctx, admin))
	fillInvoices(t, admin)
	db, err := sql.Open("mysql", withInterpolation(t, server.Via(m.NewProxy(t, server.Addr()).Addr())))
	require.NoError(t, err)
	t.Cleanup(func() { db.Close() })

	want := trips{known: 11, fresh: 14, held: 16}
	if server.IsMariaDB() {
		want = trips{known: 10, fresh: 13, held: 17}
	}
	assert.Equal(t, want, m.measure(t, countedJob{
		run: func(id int64) error { return addToInvoiceMySQL(ctx, db, id, 1) },
		hold: holdInvoice(t, admin, func(tx *sql.Tx, name string) error {
			_, err := mysql.TxLock(ctx, tx, name, mysql.Isolation(sql.LevelReadCommitted))
			return err
		}),
	}, 5), "WithTxLock")

	locker, err := mysql.NewLease(db)
	testlock.Open(t, locker, err)
	other, err := mysql.NewLease(admin)
	assert.Equal(t, trips{known: 18, fresh: 19, held: 20}, m.measure(t, countedJob{
		run:  func(id int64) error { return addToCartMySQL(ctx, db, locker, id, costs(1)) },
		hold: holdCart(t, testlock.Open(t, other, err)),
	}, 1), "a lease")
}

func withInterpolation(t *testing.T, dsn string) string {
	config, err := driver.ParseDSN(dsn)
	require.NoError(t, err)
	config.InterpolateParams = true // as in the DSN of docs/mysql.md
	return config.FormatDSN()
}
