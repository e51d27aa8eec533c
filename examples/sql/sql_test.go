package sql

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	driver "github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/mysql"
	"github.com/fencelock/fencelock/mysql/mysqldsn"
	"github.com/fencelock/fencelock/pg"
)

// Each way has a table of its own: WithTxLock, WithFence, and a token in the row.
const (
	invoices = "CREATE TABLE invoices (id bigint PRIMARY KEY, total bigint NOT NULL DEFAULT 0)"
	carts    = "CREATE TABLE carts (id bigint PRIMARY KEY, total bigint NOT NULL)"
	orders   = `CREATE TABLE orders (
		id          bigint PRIMARY KEY,
		title       varchar(99) NOT NULL DEFAULT '',
		total       bigint NOT NULL DEFAULT 0,
		fence_token bigint NOT NULL DEFAULT 0
	)`
)

func TestPostgresExamplesDoWhatThePageSays(t *testing.T) {
	t.Parallel()
	ctx, db := t.Context(), testserver.SharedPostgres(t).NewDatabase(t)
	pool, err := pgxpool.New(ctx, db.URL()+"&pool_max_conns=20&connect_timeout=5")
	require.NoError(t, err)
	defer pool.Close()
	require.NoError(t, pg.Migrate(ctx, pool))
	locker, err := pg.NewLease(pool)
	require.NoError(t, err)
	defer locker.Close(ctx)
	db.Exec(invoices + ";" + carts + "; GRANT ALL ON invoices, carts TO fencelock; INSERT INTO invoices (id, total) VALUES (3, 0)")

	require.NoError(t, addToCart(ctx, pool, locker, 1, costs(5)))
	require.Equal(t, []string{"5"}, db.Strings("SELECT total FROM carts WHERE id = 1"))

	require.NoError(t, pg.WithFence(ctx, pool, "carts/2", later(), func(pgx.Tx) error { return nil }))
	require.ErrorIs(t, addToCart(ctx, pool, locker, 2, costs(5)), fencelock.ErrStale)

	tx, err := pool.Begin(ctx)
	require.NoError(t, err)
	defer tx.Rollback(context.Background())
	_, err = pg.TxLock(ctx, tx, "invoices/3")
	require.NoError(t, err)
	_, err = tx.Exec(ctx, "UPDATE invoices SET total = 100 WHERE id = 3")
	require.NoError(t, err)
	added := make(chan error, 1)
	go func() { added <- addToInvoice(ctx, pool, 3, 1) }()
	testlock.Eventually(t, func() bool {
		return len(db.Strings("SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'")) == 1
	}, "the second transaction waits")
	require.NoError(t, tx.Commit(ctx))
	require.NoError(t, <-added)
	require.Equal(t, []string{"101"}, db.Strings("SELECT total FROM invoices WHERE id = 3"), "it has read what was written before")

	require.NoError(t, deleteCart(ctx, pool, 2, later()))
	require.Equal(t, []string{"fencelock/carts/1"}, db.Strings("SELECT name FROM fencelock_fences WHERE claimed > 0"))
	require.NoError(t, addToCart(ctx, pool, locker, 2, costs(5)), "a forgotten fence admits the token that it had refused")

	const fences = 2000
	require.NoError(t, pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		fence, failure := pg.NewFence(tx)
		for i := 0; failure == nil && i < fences; i++ {
			failure = fence.Admit(ctx, fmt.Sprintf("orders/%08d", i), later())
		}
		return failure
	}))
	var size int
	require.NoError(t, pool.QueryRow(ctx, "SELECT pg_total_relation_size('fencelock_fences')").Scan(&size))
	t.Logf("a fence takes %d bytes", size/fences)
	require.InDelta(t, 330, size/fences, 60, "the size in docs/fencing.md")

	names := make([]string, 2000)
	for i := range names {
		names[i] = fmt.Sprintf("parcel/%08d", i)
	}
	for batch := range slices.Chunk(names, 50) {
		require.NoError(t, pg.WithTxLocks(ctx, pool, batch, func(pgx.Tx) error { return nil }))
	}
	require.NoError(t, pool.QueryRow(ctx, `SELECT pg_total_relation_size('fencelock_locks') +
		pg_total_relation_size('fencelock_rows') + pg_total_relation_size('fencelock_fences') - $1`,
		size).Scan(&size))
	t.Logf("the rows of a name take %d bytes", size/len(names))
	require.InDelta(t, 830, size/len(names), 100, "the size in docs/sql.md")
}

func TestALookUpThatReturnsNoRowsAsAnErrorKeepsItsToken(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	pool, _ := openPostgres(t)
	require.ErrorIs(t, pg.WithFence(ctx, pool, "carts/7", 2, func(pgx.Tx) error { return pgx.ErrNoRows }), pgx.ErrNoRows)
	require.ErrorIs(t, pg.WithFence(ctx, pool, "carts/7", 1, func(pgx.Tx) error { return nil }), fencelock.ErrStale)
}

func TestMySQLExamplesDoWhatThePageSays(t *testing.T) {
	t.Parallel()
	ctx, server := t.Context(), testserver.SharedMySQL(t).NewDatabase(t)
	db, err := sql.Open("mysql", server.DSN())
	require.NoError(t, err)
	defer db.Close()
	require.NoError(t, mysql.Migrate(ctx, db))
	locker, err := mysql.NewLease(db)
	require.NoError(t, err)
	defer locker.Close(ctx)
	server.Exec(invoices)
	server.Exec(carts)
	server.Exec("INSERT INTO invoices (id, total) VALUES (3, 0)")

	require.NoError(t, addToCartMySQL(ctx, db, locker, 1, costs(5)))
	require.Equal(t, []string{"5"}, server.Strings("SELECT total FROM carts WHERE id = 1"))
	tx, err := db.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelReadCommitted})
	require.NoError(t, err)
	fence, err := mysql.NewFence(tx, mysql.Isolation(sql.LevelReadCommitted))
	require.NoError(t, err)
	require.NoError(t, fence.Admit(ctx, "carts/2", later()))
	require.NoError(t, tx.Commit())
	require.ErrorIs(t, addToCartMySQL(ctx, db, locker, 2, costs(5)), fencelock.ErrStale)

	tx, err = db.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelReadCommitted})
	require.NoError(t, err)
	defer tx.Rollback()
	_, err = mysql.TxLock(ctx, tx, "invoices/3", mysql.Isolation(sql.LevelReadCommitted))
	require.NoError(t, err)
	_, err = tx.ExecContext(ctx, "UPDATE invoices SET total = 100 WHERE id = 3")
	require.NoError(t, err)
	added := make(chan error, 1)
	go func() { added <- addToInvoiceMySQL(ctx, db, 3, 1) }()
	testlock.Eventually(t, func() bool { return server.Count("Innodb_row_lock_current_waits") > 0 }, "the second transaction waits")
	require.NoError(t, tx.Commit())
	require.NoError(t, <-added)
	require.Equal(t, []string{"101"}, server.Strings("SELECT total FROM invoices WHERE id = 3"), "it has read what was written before")

	server.Exec("DELETE FROM fencelock_fences WHERE lock_key = UNHEX(SHA2('fencelock/carts/2', 256))") // as in docs/fencing.md
	require.Equal(t, []string{"fencelock/carts/1"}, server.Strings("SELECT name FROM fencelock_fences WHERE claimed > 0"))
}

func parseDSN(t *testing.T, dsn string) *driver.Config {
	config, err := driver.ParseDSN(dsn)
	require.NoError(t, err)
	return config
}

func TestTheGrantsAndTheDSNOfTheMySQLPageSuffice(t *testing.T) {
	t.Parallel()
	ctx, server := t.Context(), testserver.SharedMySQL(t).NewDatabase(t)
	owner, err := sql.Open("mysql", server.DSN())
	require.NoError(t, err)
	defer owner.Close()
	require.NoError(t, mysql.Migrate(ctx, owner))

	// The server is shared, so the user gets the unique name of the database.
	ours := parseDSN(t, server.DSN())
	rename := strings.NewReplacer("localhost:3306", ours.Addr, "shop", ours.DBName, "billing", ours.DBName)
	for statement := range strings.Lines(blocks(t, "../../docs/mysql.md", "sql")[0]) {
		server.Exec(rename.Replace(statement))
	}
	defer server.Exec("DROP USER " + ours.DBName)

	locker, db, err := mysqldsn.Open(rename.Replace(exampleDSN))
	require.NoError(t, err)
	defer db.Close()
	defer locker.Close(ctx)
	require.NoError(t, mysql.Migrate(ctx, db))
	require.NoError(t, addToCartMySQL(ctx, db, locker, 17, costs(100)))
	require.Equal(t, []string{"100"}, server.Strings("SELECT total FROM carts"))
	require.NoError(t, addToInvoiceMySQL(ctx, db, 17, 1))
	require.Equal(t, []string{"101"}, server.Strings("SELECT total FROM invoices"))
}

// later is a token above those of the next hour.
func later() fencelock.Token { return fencelock.Token(time.Now().Add(time.Hour).UnixMicro()) }
