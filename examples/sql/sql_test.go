package sql

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"testing"
	"time"

	driver "github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/testlock"
	"github.com/fencelock/fencelock/internal/testserver"
	"github.com/fencelock/fencelock/mysql"
	"github.com/fencelock/fencelock/pg"
)

const invoices = `CREATE TABLE invoices (
	id          varchar(99) PRIMARY KEY,
	title       varchar(99) NOT NULL DEFAULT '',
	total       bigint NOT NULL DEFAULT 0,
	paid        bigint NOT NULL DEFAULT 0,
	fence_token bigint NOT NULL DEFAULT 0
)`

func TestPostgresExamplesDoWhatThePageSays(t *testing.T) {
	t.Parallel()
	ctx, db := t.Context(), testserver.SharedPostgres(t).NewDatabase(t)
	pool, err := pgxpool.New(ctx, db.URL()+"&pool_max_conns=20&connect_timeout=5")
	require.NoError(t, err)
	defer pool.Close()
	locker, err := newPostgresLocker(ctx, pool)
	require.NoError(t, err)
	defer locker.Close(ctx)
	db.Exec(invoices + "; GRANT ALL ON invoices TO fencelock; INSERT INTO invoices (id, total) VALUES ('a', 5), ('b', 0), ('c', 0)")

	require.NoError(t, payInvoice(ctx, pool, locker, "a"))
	require.Equal(t, []string{"5"}, db.Strings("SELECT paid FROM invoices WHERE id = 'a'"))

	require.NoError(t, pg.WithFence(ctx, pool, "invoices/b", later(), func(pgx.Tx) error { return nil }))
	require.ErrorIs(t, payInvoice(ctx, pool, locker, "b"), fencelock.ErrStale)

	tx, err := pool.Begin(ctx)
	require.NoError(t, err)
	defer tx.Rollback(context.Background())
	_, err = pg.TxLock(ctx, tx, "invoices/c")
	require.NoError(t, err)
	_, err = tx.Exec(ctx, "UPDATE invoices SET total = 100 WHERE id = 'c'")
	require.NoError(t, err)
	added := make(chan error, 1)
	go func() { added <- addToInvoice(ctx, pool, "c", 1) }()
	testlock.Eventually(t, func() bool {
		return len(db.Strings("SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'")) == 1
	}, "the second transaction waits")
	require.NoError(t, tx.Commit(ctx))
	require.NoError(t, <-added)
	require.Equal(t, []string{"101"}, db.Strings("SELECT total FROM invoices WHERE id = 'c'"), "it has read what was written before")

	require.NoError(t, deleteInvoice(ctx, pool, "b", later()))
	require.Equal(t, []string{"fencelock/invoices/a"}, db.Strings("SELECT name FROM fencelock_fences"))
	require.NoError(t, payInvoice(ctx, pool, locker, "b"), "a forgotten fence admits the token that it had refused")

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
}

// Between the look-up of a holder and its insert, the previous holder must not get in.
func TestALookUpThatFindsNothingAdmitsItsToken(t *testing.T) {
	t.Parallel()
	ctx, db := t.Context(), testserver.SharedPostgres(t).NewDatabase(t)
	pool, err := pgxpool.New(ctx, db.URL())
	require.NoError(t, err)
	defer pool.Close()
	require.NoError(t, pg.Migrate(ctx, pool))
	db.Exec(invoices + "; GRANT ALL ON invoices TO fencelock")
	create := func(id string, token fencelock.Token) error {
		return pg.WithFence(ctx, pool, "invoices/"+id, token, func(tx pgx.Tx) error {
			_, failure := tx.Exec(ctx, "INSERT INTO invoices (id, total) VALUES ($1, 7)", id)
			return failure
		})
	}

	require.ErrorIs(t, pg.WithFence(ctx, pool, "invoices/wrong", 2, func(pgx.Tx) error { return pgx.ErrNoRows }), pgx.ErrNoRows)
	require.NoError(t, create("wrong", 1), "the rollback has undone the admission, as the page warns")

	total, err := findTotal(ctx, pool, "right", 2)
	require.NoError(t, err)
	require.Nil(t, total)
	require.ErrorIs(t, create("right", 1), fencelock.ErrStale)
	require.NoError(t, create("right", 2))
	total, err = findTotal(ctx, pool, "right", 2)
	require.NoError(t, err)
	require.EqualValues(t, 7, *total)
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
	server.Exec("INSERT INTO invoices (id, total) VALUES ('a', 5), ('b', 0), ('c', 0)")

	require.NoError(t, payInvoiceMySQL(ctx, db, locker, "a"))
	require.Equal(t, []string{"5"}, server.Strings("SELECT paid FROM invoices WHERE id = 'a'"))
	tx, err := db.BeginTx(ctx, nil)
	require.NoError(t, err)
	fence, err := mysql.NewFence(tx)
	require.NoError(t, err)
	require.NoError(t, fence.Admit(ctx, "invoices/b", later()))
	require.NoError(t, tx.Commit())
	require.ErrorIs(t, payInvoiceMySQL(ctx, db, locker, "b"), fencelock.ErrStale)

	tx, err = db.BeginTx(ctx, nil)
	require.NoError(t, err)
	defer tx.Rollback()
	_, err = mysql.TxLock(ctx, tx, "invoices/c")
	require.NoError(t, err)
	_, err = tx.ExecContext(ctx, "UPDATE invoices SET total = 100 WHERE id = 'c'")
	require.NoError(t, err)
	added := make(chan error, 1)
	go func() { added <- addToInvoiceMySQL(ctx, db, "c", 1) }()
	testlock.Eventually(t, func() bool { return server.Count("Innodb_row_lock_current_waits") > 0 }, "the second transaction waits")
	require.NoError(t, tx.Commit())
	require.NoError(t, <-added)
	require.Equal(t, []string{"101"}, server.Strings("SELECT total FROM invoices WHERE id = 'c'"), "it has read what was written before")

	server.Exec("DELETE FROM fencelock_fences WHERE lock_key = UNHEX(SHA2('fencelock/invoices/b', 256))") // as in docs/fencing.md
	require.Equal(t, []string{"fencelock/invoices/a"}, server.Strings("SELECT name FROM fencelock_fences"))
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

	db, locker, err := openMySQL(rename.Replace(exampleDSN))
	require.NoError(t, err)
	defer db.Close()
	defer locker.Close(ctx)
	require.NoError(t, payInvoiceMySQL(ctx, db, locker, "17"))
	require.Equal(t, []string{"100"}, server.Strings("SELECT paid FROM invoices"))
	require.NoError(t, addToInvoiceMySQL(ctx, db, "17", 1))
	require.Equal(t, []string{"101"}, server.Strings("SELECT total FROM invoices"))
}

// later is a token above those of the next hour.
func later() fencelock.Token { return fencelock.Token(time.Now().Add(time.Hour).UnixMicro()) }
