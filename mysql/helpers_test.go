package mysql_test

import (
	"context"
	"database/sql"
	"strings"
	"testing"

	driver "github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/mysql"
)

// These fail the test if they cannot; see testlock.
var (
	long       = testlock.Long
	acquire    = testlock.Acquire
	release    = testlock.Release
	cycle      = testlock.Cycle
	lost       = testlock.Lost
	eventually = testlock.Eventually
)

// open returns a Locker that is closed with the test.
func open(t testing.TB, style constructor, db *sql.DB, opts ...fencelock.Option) *mysql.Locker {
	t.Helper()
	l, err := style(db, opts...)
	return testlock.Open(t, l, err)
}

// begin returns a transaction that is rolled back when the test ends.
func begin(t testing.TB, db *sql.DB) *sql.Tx {
	t.Helper()
	tx, err := db.BeginTx(long(t), nil)
	require.NoError(t, err)
	t.Cleanup(func() { _ = tx.Rollback() })
	return tx
}

// inTx calls f in a transaction, and commits if f returns nil.
func inTx(ctx context.Context, db *sql.DB, f func(*sql.Tx) error) error {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }()
	if err = f(tx); err != nil {
		return err
	}
	return tx.Commit()
}

func txLock(t testing.TB, tx *sql.Tx, name string) mysql.TxToken {
	t.Helper()
	token, err := mysql.TxLock(long(t), tx, name)
	require.NoError(t, err)
	return token
}

func admitIn(ctx context.Context, tx *sql.Tx, name string, token fencelock.Token) error {
	fence, err := mysql.NewFence(tx)
	if err != nil {
		return err
	}
	return fence.Admit(ctx, name, token)
}

// params adds parameters to a DSN, as in "autocommit=0&parseTime=true".
func params(query string) func(*driver.Config) {
	return func(c *driver.Config) {
		dsn, separator := c.FormatDSN(), "?"
		if strings.Contains(dsn, "?") {
			separator = "&"
		}
		parsed, err := driver.ParseDSN(dsn + separator + query)
		if err != nil {
			panic(err)
		}
		*c = *parsed
	}
}
