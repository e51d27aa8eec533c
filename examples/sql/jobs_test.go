package sql

import (
	"context"
	"database/sql"
	"strings"
	"testing"

	driver "github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/jobtest"
	"github.com/fencelock/fencelock/mysql"
	"github.com/fencelock/fencelock/pg/pgsql"
)

// This file tests the listings with package jobtest. docs/testing.md shows openPool and openDB.

func openPool(ctx context.Context, p *jobtest.Process, url string) (*pgxpool.Pool, error) {
	config, err := pgxpool.ParseConfig(url)
	if err != nil {
		return nil, err
	}
	config.ConnConfig.DialFunc = p.DialContext
	return pgxpool.NewWithConfig(ctx, config)
}

func openDB(p *jobtest.Process, dsn string) (*sql.DB, error) {
	config, err := driver.ParseDSN(dsn) // driver is github.com/go-sql-driver/mysql
	if err != nil {
		return nil, err
	}
	config.DialFunc = p.DialContext
	config.Logger = &driver.NopLogger{} // or it logs each connection that Run breaks
	connector, err := driver.NewConnector(config)
	if err != nil {
		return nil, err
	}
	return sql.OpenDB(connector), nil
}

// database is a new database with our tables and one more.
type database struct {
	address string // a URL or a DSN
	admin   *sql.DB
}

func postgresWith(t *testing.T, table string) database {
	url := testserver.SharedPostgres(t).NewDatabase(t).URL()
	admin, err := sql.Open("pgx", url)
	require.NoError(t, err)
	t.Cleanup(func() { admin.Close() })
	require.NoError(t, pgsql.Migrate(t.Context(), admin))
	execute(t, admin, table)
	return database{url, admin}
}

func mySQLWith(t *testing.T, table string) database {
	dsn := testserver.SharedMySQL(t).NewDatabase(t).DSN()
	admin, err := sql.Open("mysql", dsn)
	require.NoError(t, err)
	t.Cleanup(func() { admin.Close() })
	require.NoError(t, mysql.Migrate(t.Context(), admin))
	execute(t, admin, table)
	return database{dsn, admin}
}

func (d database) onPool(job func(context.Context, *pgxpool.Pool, fencelock.Locker) error) jobtest.Job {
	return func(ctx context.Context, p *jobtest.Process) error {
		pool, err := openPool(ctx, p, d.address)
		if err != nil {
			return err
		}
		defer pool.Close()
		return job(ctx, pool, p.Locker())
	}
}

func (d database) onDB(job func(context.Context, *sql.DB, fencelock.Locker) error) jobtest.Job {
	return func(ctx context.Context, p *jobtest.Process) error {
		db, err := openDB(p, d.address)
		if err != nil {
			return err
		}
		defer db.Close()
		return job(ctx, db, p.Locker())
	}
}

// run is jobtest.Run with statements that reset the data, and a query for one value.
func (d database) run(t *testing.T, statements, query string, jobs ...jobtest.Job) {
	t.Helper()
	reset := func() error {
		for statement := range strings.SplitSeq(statements, ";") {
			if _, err := d.admin.ExecContext(t.Context(), statement); err != nil {
				return err
			}
		}
		return nil
	}
	read := func() (string, error) {
		var value string
		err := d.admin.QueryRowContext(t.Context(), query).Scan(&value)
		return value, err
	}
	jobtest.Run(t, reset, read, jobs...)
}

func skipIfShort(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make long-rest runs it")
	}
}

const (
	noCart    = "DELETE FROM carts"
	emptyCart = noCart + "; INSERT INTO carts VALUES (7, 0)"
	readCarts = "SELECT COALESCE(MAX(total), 0) FROM carts"
)

func TestAddItemSurvivesEveryPause(t *testing.T) {
	t.Parallel()
	d := postgresWith(t, carts)
	d.run(t, emptyCart, readCarts,
		d.onPool(func(ctx context.Context, pool *pgxpool.Pool, l fencelock.Locker) error {
			return addItem(ctx, pool, l, 7, costs(10))
		}))
}

func TestAddToCartSurvivesEveryPause(t *testing.T) {
	t.Parallel()
	skipIfShort(t)
	for name, start := range map[string]string{"a new cart": noCart, "an old cart": emptyCart} {
		t.Run(name+" on PostgreSQL", func(t *testing.T) {
			d := postgresWith(t, carts)
			d.run(t, start, readCarts,
				d.onPool(func(ctx context.Context, pool *pgxpool.Pool, l fencelock.Locker) error {
					return addToCart(ctx, pool, l, 7, costs(10))
				}))
		})
		t.Run(name+" on MySQL", func(t *testing.T) {
			d := mySQLWith(t, carts)
			d.run(t, start, readCarts,
				d.onDB(func(ctx context.Context, db *sql.DB, l fencelock.Locker) error {
					return addToCartMySQL(ctx, db, l, 7, costs(10))
				}))
		})
	}
}

// The two transfers have only account 10 in common, which is the second name of one of them.
func TestTheTransferSurvivesEveryPause(t *testing.T) {
	t.Parallel()
	skipIfShort(t)
	d := mySQLWith(t, "CREATE TABLE accounts (id bigint PRIMARY KEY, balance bigint NOT NULL)")
	job := func(from, to, amount int64) jobtest.Job {
		return d.onDB(func(ctx context.Context, db *sql.DB, _ fencelock.Locker) error {
			return transfer(ctx, db, from, to, amount)
		})
	}
	d.run(t, "REPLACE INTO accounts VALUES (9, 100), (10, 100), (11, 100)",
		"SELECT GROUP_CONCAT(balance ORDER BY id) FROM accounts", job(9, 10, 60), job(10, 11, 7))
}
