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
	return beginAt(t, db, sql.LevelDefault)
}

// beginToLock is begin for a transaction that calls TxLock or Admit with readCommitted.
func beginToLock(t testing.TB, db *sql.DB) *sql.Tx {
	t.Helper()
	return beginAt(t, db, sql.LevelReadCommitted)
}

func beginAt(t testing.TB, db *sql.DB, level sql.IsolationLevel) *sql.Tx {
	t.Helper()
	tx, err := db.BeginTx(long(t), &sql.TxOptions{Isolation: level})
	require.NoError(t, err)
	t.Cleanup(func() { _ = tx.Rollback() })
	return tx
}

// inTx calls f in a transaction, and commits if f returns nil.
func inTx(ctx context.Context, db *sql.DB, f func(*sql.Tx) error) error {
	return inTxAt(ctx, db, sql.LevelDefault, f)
}

func inTxAt(ctx context.Context, db *sql.DB, level sql.IsolationLevel, f func(*sql.Tx) error) error {
	tx, err := db.BeginTx(ctx, &sql.TxOptions{Isolation: level})
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }()
	if err = f(tx); err != nil {
		return err
	}
	return tx.Commit()
}

// readCommitted is what txLock and admitIn declare. Only the tests of the snapshot check give them a
// transaction at REPEATABLE READ, from beginMisdeclared.
var readCommitted = mysql.Isolation(sql.LevelReadCommitted)

// beginMisdeclared is the mistake of a user who passes readCommitted, but forgets BeginTx.
func beginMisdeclared(t testing.TB, db *sql.DB) *sql.Tx {
	t.Helper()
	return beginAt(t, db, sql.LevelRepeatableRead)
}

func txLock(t testing.TB, tx *sql.Tx, name string) mysql.TxToken {
	t.Helper()
	token, err := mysql.TxLock(long(t), tx, name, readCommitted)
	require.NoError(t, err)
	return token
}

func admitIn(ctx context.Context, tx *sql.Tx, name string, token fencelock.Token) error {
	fence, err := mysql.NewFence(tx, readCommitted)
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
