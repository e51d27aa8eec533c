package testpg

import (
	"context"
	"database/sql"
	"flag"
	"net/url"
	"os"
	"os/exec"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/internal/test/testsql"
	"github.com/fencelock/fencelock/locktest"
	"github.com/fencelock/fencelock/pg"
	"github.com/fencelock/fencelock/pg/pgsql"
)

// Driver is a driver of database/sql, with which package pgsql is tested.
type Driver struct {
	Name           string // for sql.Open
	Pooler, Direct string // see Client

	// ShortScope is the part of the conformance suite that runs with -short.
	ShortScope locktest.Scope
}

const urlEnv = "FENCELOCK_PGSQL_TEST_URL"

// Main is the body of TestMain.
func (d Driver) Main(m *testing.M) {
	locktest.Work(func(opts ...fencelock.Option) (locktest.Locker, error) {
		db, err := sql.Open(d.Name, os.Getenv(urlEnv))
		if err != nil {
			return nil, err
		}
		return pgsql.NewLease(db, opts...)
	})
	d.client().RegisterWorker()
	testsql.RegisterTxWorker(pgsql.IdleTimeout, d.txPackage().CallOnNewPool)
	// The tests mostly wait, so more of them run at once than there are cores. -parallel overrides it.
	if err := flag.Set("test.parallel", "8"); err != nil {
		panic(err)
	}
	testserver.Main(m)
}

// Run tests all of package pgsql.
func (d Driver) Run(t *testing.T) {
	// Not beside the others, whose servers would starve its locks with their short TTL.
	t.Run("Conformance", d.conformance)
	for name, test := range map[string]func(*testing.T){
		"ConformanceBehindPgBouncer":      d.conformanceBehindPgBouncer,
		"WithFence":                       func(t *testing.T) { RunWithFence(t, d.client()) },
		"WithTxLock":                      d.withTxLock,
		"Carts":                           func(t *testing.T) { RunCarts(t, d.client()) },
		"Silence":                         func(t *testing.T) { RunSilence(t, d.client()) },
		"Check":                           func(t *testing.T) { RunCheck(t, d.client().Lease) },
		"CheckLooksAtThePoolAndThePooler": d.checkLooksAtThePool,
		"SharesLocksAndFencesWithPg":      d.sharesWithPg,
		"ArgumentsMayBeReused":            d.argumentsMayBeReused,
		"MigrateNeedsNoPoolerParameter":   d.migratesBehindPgBouncer,
		"MigrateSeesWhatItHasWaitedFor":   d.migrateSeesNewTables,
		"KeepsItsTables":                  d.keepsItsTables,
		"SurvivesEndedConnections":        d.survivesEndedConnections,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t)
		})
	}
}

func (d Driver) open(t testing.TB, address string) *sql.DB {
	db, err := sql.Open(d.Name, address)
	require.NoError(t, err)
	return limit(t, db)
}

// limit keeps a pool small, and closes it with the test.
func limit(t testing.TB, db *sql.DB) *sql.DB {
	db.SetMaxOpenConns(6) // each connection is a process of the server, and dear to start
	db.SetMaxIdleConns(6)
	t.Cleanup(func() { _ = db.Close() })
	return db
}

func (d Driver) client() Client {
	onPool := func(f func(context.Context, *sql.DB) error) func(context.Context, string) error {
		return func(ctx context.Context, address string) error {
			db, err := sql.Open(d.Name, address)
			if err != nil {
				return err
			}
			defer func() { _ = db.Close() }()
			return f(ctx, db)
		}
	}
	return Client{
		Open: d.openWithFence,
		Lease: func(t testing.TB, address string, opts ...fencelock.Option) fencelock.Locker {
			l, err := pgsql.NewLease(d.open(t, address), opts...)
			return testlock.Open(t, l, err)
		},
		Migrate: onPool(func(ctx context.Context, db *sql.DB) error { return pgsql.Migrate(ctx, db) }),
		Prune: onPool(func(ctx context.Context, db *sql.DB) error {
			_, err := pgsql.Prune(ctx, db)
			return err
		}),
		Serializable:  pgsql.Isolation(sql.LevelSerializable),
		Pooler:        d.Pooler,
		Direct:        d.Direct,
		JobRoundTrips: 8,

		NeedsPgpoolSetting: true,
	}
}

func (d Driver) openWithFence(address string) (WithFence, func(), error) {
	db, err := sql.Open(d.Name, address)
	if err != nil {
		return nil, nil, err
	}
	db.SetMaxOpenConns(1)
	return func(ctx context.Context, name string, token fencelock.Token, fn func(Query) error, opts ...fencelock.Option) error {
		return pgsql.WithFence(ctx, db, name, token, func(tx *sql.Tx) error {
			return fn(func(text string) (string, error) { return lastValue(ctx, tx, text) })
		}, opts...)
	}, func() { _ = db.Close() }, nil
}

func lastValue(ctx context.Context, tx *sql.Tx, text string) (value string, err error) {
	rows, err := tx.QueryContext(ctx, text)
	if err != nil {
		return "", err
	}
	defer func() { _ = rows.Close() }()
	for rows.Next() {
		if err = rows.Scan(&value); err != nil {
			return "", err
		}
	}
	return value, rows.Err()
}

func (d Driver) conformance(t *testing.T) {
	// Several cases at a time open 60 connections each, which the shared server cannot spare.
	db := testserver.StartPostgres(t, "max_connections=600").NewDatabase(t).KeepConnection(t)
	createTables(t, db)
	b := d.backend(db, db.Addr(), "")
	b.Scope = locktest.ScopeDriver
	if testing.Short() {
		b.Scope = d.ShortScope
	}
	locktest.Run(t, b)
}

func (d Driver) conformanceBehindPgBouncer(t *testing.T) {
	db := newDatabase(t)
	b := d.backend(db, testserver.PgBouncer(t, db).Addr(), d.Pooler)
	b.Scope = locktest.ScopeCore
	locktest.Run(t, b)
}

// backend describes leases to the conformance suite. addr is that of the server or its pooler.
func (d Driver) backend(db *testserver.Postgres, addr, parameters string) locktest.Backend {
	lease := func(t testing.TB, pool *sql.DB, opts []fencelock.Option) locktest.Locker {
		l, err := pgsql.NewLease(pool, opts...)
		require.NoError(t, err)
		return l
	}
	var commands atomic.Int64
	const row = " WHERE key = sha256(convert_to('fencelock/' || $1::text, 'UTF8'))"
	return locktest.Backend{
		New: func(t testing.TB, opts ...fencelock.Option) locktest.Locker {
			plain := d.open(t, db.URL()) // only for its driver; it does not connect
			return lease(t, limit(t, sql.OpenDB(counter{plain.Driver(), db.Via(addr) + parameters, &commands})), opts)
		},
		Via: func(t testing.TB, opts ...fencelock.Option) (locktest.Locker, locktest.Link) {
			p := testserver.NewProxy(t, addr)
			pool := d.open(t, db.Via(p.Addr())+parameters)
			pool.SetMaxOpenConns(60) // on a slow link, locks that wait for a connection would expire
			t.Cleanup(p.Cut)         // the pool need not wait for a network that has gone
			return lease(t, pool, opts), testserver.Link{Proxy: p}
		},
		Refused: func(t testing.TB, opts ...fencelock.Option) locktest.Locker {
			return lease(t, d.open(t, db.Via(cutProxy(t, db).Addr())), opts)
		},
		Broken: func(t testing.TB, opts ...fencelock.Option) locktest.Locker {
			return lease(t, d.open(t, db.URL()), append(opts, pgsql.TablePrefix("missing_")))
		},
		Delete: func(_ testing.TB, name string) { db.Exec("DELETE FROM fencelock_locks"+row, name) },
		Residue: func(testing.TB) []string {
			return db.Strings("SELECT 'lock ' || name FROM fencelock_locks WHERE owner IS NOT NULL AND expires_at > clock_timestamp() " +
				"UNION ALL SELECT 'queue ' || name FROM fencelock_locks WHERE queue <> '{}'")
		},
		Commands: func(testing.TB) int { return int(commands.Load()) },
		Stick: func(t testing.TB, name string) func() {
			tx, err := d.open(t, db.URL()).BeginTx(context.Background(), nil)
			require.NoError(t, err)
			require.NoError(t, tx.QueryRow("SELECT 1 FROM fencelock_locks"+row+" FOR UPDATE", name).Scan(new(int)))
			return func() { _ = tx.Rollback() }
		},
		Worker:   func(testing.TB) *exec.Cmd { return locktest.Self(urlEnv + "=" + db.Via(addr) + parameters) },
		TTL:      2 * time.Second,
		Queues:   true,
		Features: locktest.MinHold | locktest.Holder,
	}
}

func (d Driver) sharesWithPg(t *testing.T) {
	ctx, server := t.Context(), newDatabase(t)
	db := d.open(t, server.URL())
	pool, err := pgxpool.New(ctx, server.URL())
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	l, err := pgsql.NewLease(db)
	ours := testlock.Open(t, l, err)
	other, err := pg.NewLease(pool)
	theirs := testlock.Open(t, other, err)

	first := testlock.Acquire(t, theirs, "x")
	_, err = ours.TryAcquire(ctx, "x")
	require.ErrorIs(t, err, fencelock.ErrHeld)
	free, err := ours.TryAny(ctx, "x", "y")
	require.NoError(t, err)
	require.Equal(t, "y", free.Name())
	testlock.Release(t, first)
	second := testlock.Acquire(t, ours, "x")
	require.Greater(t, second.Token(), first.Token())
	_, err = theirs.TryAcquire(ctx, "x")
	require.ErrorIs(t, err, fencelock.ErrHeld)

	require.NoError(t, pg.WithFence(ctx, pool, "x", second.Token(), func(pgx.Tx) error { return nil }))
	tx, err := db.BeginTx(ctx, nil)
	require.NoError(t, err)
	fence, err := pgsql.NewFence(tx)
	require.NoError(t, err)
	require.ErrorIs(t, fence.Admit(ctx, "x", first.Token()), fencelock.ErrStale)
	require.NoError(t, fence.Strict().Admit(ctx, "x", second.Token()))
	require.ErrorIs(t, fence.Strict().Admit(ctx, "x", second.Token()), fencelock.ErrStale)

	const tokenOfRow = "SELECT 7::bigint WHERE $1::boolean"
	require.ErrorIs(t, pgsql.StaleOrMissing(ctx, tx, "x", 6, tokenOfRow, true), fencelock.ErrStale)
	require.ErrorIs(t, pgsql.StaleOrMissing(ctx, tx, "x", 6, tokenOfRow, false), pgsql.ErrNoRow)

	version, err := pgsql.TxLock(ctx, tx, "z")
	require.NoError(t, err)
	theirTx, err := pool.Begin(ctx)
	require.NoError(t, err)
	defer func() { _ = theirTx.Rollback(ctx) }()
	_, err = pg.TxLock(ctx, theirTx, "z", fencelock.Wait(0))
	require.ErrorIs(t, err, fencelock.ErrHeld)
	require.NoError(t, tx.Commit())
	next, err := pg.TxLock(ctx, theirTx, "z")
	require.NoError(t, err)
	require.Greater(t, int64(next), int64(version))

	tx, err = db.BeginTx(ctx, nil)
	require.NoError(t, err)
	defer func() { _ = tx.Rollback() }()
	_, err = pgsql.TxLock(ctx, tx, "z", fencelock.Wait(0))
	require.ErrorIs(t, err, fencelock.ErrHeld)
	soon, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
	defer cancel()
	_, err = pgsql.TxLock(soon, tx, "z")
	require.ErrorIs(t, err, context.DeadlineExceeded)
}

func (d Driver) keepsItsTables(t *testing.T) {
	ctx, server := t.Context(), testserver.SharedPostgres(t).NewDatabase(t)
	db, where := d.open(t, server.URL()), []fencelock.Option{pgsql.Schema("my locks"), pgsql.TablePrefix("app_")}
	require.ErrorContains(t, pgsql.Migrate(ctx, db, where...), "create the schema")
	_, err := db.ExecContext(ctx, `CREATE SCHEMA "my locks"`)
	require.NoError(t, err, "the failed migration has left no open transaction in the pool")
	results := make(chan error)
	for range 3 {
		go func() { results <- pgsql.Migrate(ctx, db, where...) }()
	}
	for range 3 {
		require.NoError(t, <-results)
	}

	l, err := pgsql.NewLease(db, where...)
	l = testlock.Open(t, l, err)
	old := testlock.Cycle(t, l, "old")
	require.NoError(t, pgsql.WithFence(ctx, db, "old", old, func(*sql.Tx) error { return nil }, where...))
	server.Exec(`UPDATE "my locks".app_locks SET token = 5`) // a token is the time of its grant
	testlock.Cycle(t, l, "new")
	n, err := pgsql.Prune(ctx, db, where...)
	require.NoError(t, err)
	require.EqualValues(t, 1, n)
	require.Equal(t, []string{"fencelock/new"}, server.Strings(`SELECT name FROM "my locks".app_locks`))
	require.Equal(t, []string{"fencelock/old"}, server.Strings(`SELECT name FROM "my locks".app_fences`))

	closed := d.open(t, server.URL())
	l, err = pgsql.NewLease(closed, append(where, fencelock.TTL(time.Hour))...)
	require.NoError(t, err)
	testlock.CloseClientFirst(t, l, func() { _ = closed.Close() })
}

// After a restart or a failover, the pool is full of connections that the server has ended.
func (d Driver) survivesEndedConnections(t *testing.T) {
	server := newDatabase(t)
	address, err := url.Parse(server.URL())
	require.NoError(t, err)
	l, err := pgsql.NewLease(d.open(t, server.URL()))
	l = testlock.Open(t, l, err)
	endAll := func() {
		server.Exec("SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity "+
			"WHERE datname = current_database() AND usename = $1 AND pid <> pg_backend_pid()", address.User.Username())
	}
	first := testlock.Acquire(t, l, "x")
	endAll()
	testlock.Release(t, first)
	endAll()
	require.Greater(t, testlock.Cycle(t, l, "x"), first.Token())
}
