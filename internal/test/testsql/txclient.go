package testsql

import (
	"context"
	"database/sql"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
)

// ClientTx is a transaction of any client. It uses the ctx with which it was begun.
type ClientTx struct {
	Exec   func(statement string) error
	Int    func(query string) (int, error)
	TxLock func(name string) error

	// LeaveOpen sends a query, and neither reads nor closes its rows.
	LeaveOpen func(query string) error
}

// TxPool is a pool of any client, with the calls of one package.
type TxPool struct {
	WithTxLock  func(ctx context.Context, name string, fn func(ClientTx) error, opts ...fencelock.Option) error
	WithTxLocks func(ctx context.Context, names []string, fn func(ClientTx) error, opts ...fencelock.Option) error
	WithFence   func(ctx context.Context, name string, t fencelock.Token, fn func(ClientTx) error) error
	WithFences  func(ctx context.Context, names []string, tokens []fencelock.Token, fn func(ClientTx) error, opts ...fencelock.Option) error

	// Transact runs a transaction of the client's own, with the defaults of the server.
	Transact func(ctx context.Context, fn func(ClientTx) error) error

	Prune    func(ctx context.Context) (int64, error)
	NewLease func() fencelock.Breaker
	InUse    func() int // connections
}

// Server is a testserver.Postgres or testserver.MySQL.
type Server interface {
	Addr() string
	Via(addr string) string
	Exec(statement string, args ...any)
	Strings(query string, args ...any) []string
}

// Dialect has the SQL that differs between the servers.
type Dialect struct {
	Waiters   string   // returns a row for each session of the database that waits for a TxLock
	Admitters string   // the same for the row of a fence
	LockTable string   // has a %s for the table; the lock lasts as long as the transaction or longer
	Unlock    string   // ends it in that transaction
	Tables    []string // that WithTxLock writes to for every name
	Sleep     string   // has a %d for the seconds
	Postpone  string   // moves the end of all leases, as a clock does that is set back by an hour
	Age       string   // makes all names look as if their last use had been weeks ago
}

// The dialects.
var (
	Postgres = Dialect{
		Waiters:   "SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'",
		Admitters: "SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'",
		LockTable: "LOCK TABLE %s",
		Unlock:    "SELECT 1",
		Tables:    []string{"fencelock_locks", "fencelock_fences"},
		Sleep:     "SELECT pg_sleep(%d)",
		Postpone:  "UPDATE fencelock_locks SET expires_at = expires_at + interval '1 hour'",
		Age:       "UPDATE fencelock_locks SET token = 1",
	}
	MySQL = Dialect{
		Waiters:   "SELECT ID FROM information_schema.PROCESSLIST WHERE DB = DATABASE() AND INFO LIKE '%INSERT%fencelock_rows%' AND INFO NOT LIKE 'SELECT%'",
		Admitters: "SELECT ID FROM information_schema.PROCESSLIST WHERE DB = DATABASE() AND INFO LIKE 'INSERT%fencelock_fences%' AND TIME > 0",
		LockTable: "LOCK TABLES %s WRITE",
		Unlock:    "UNLOCK TABLES",
		Tables:    []string{"fencelock_locks", "fencelock_rows"},
		Sleep:     "DO SLEEP(%d)",
		Postpone:  "UPDATE fencelock_locks SET expires_at = expires_at + 3600000000",
		Age:       "UPDATE fencelock_locks SET token = 1, expires_at = 1",
	}
)

// SQLPackage has the functions of a package for database/sql.
type SQLPackage[L interface {
	fencelock.Breaker
	Close(context.Context) error
}, TxToken ~int64] struct {
	Driver      string
	WithTxLock  func(context.Context, *sql.DB, string, func(*sql.Tx) error, ...fencelock.Option) error
	WithTxLocks func(context.Context, *sql.DB, []string, func(*sql.Tx) error, ...fencelock.Option) error
	WithFence   func(context.Context, *sql.DB, string, fencelock.Token, func(*sql.Tx) error, ...fencelock.Option) error
	WithFences  func(context.Context, *sql.DB, []string, []fencelock.Token, func(*sql.Tx) error, ...fencelock.Option) error
	TxLock      func(context.Context, *sql.Tx, string, ...fencelock.Option) (TxToken, error)
	Prune       func(context.Context, *sql.DB, ...fencelock.Option) (int64, error)
	NewLease    func(*sql.DB, ...fencelock.Option) (L, error)

	// Level is that of the transactions that the tests begin, and Declared tells TxLock so.
	Level    sql.IsolationLevel
	Declared []fencelock.Option
}

// Open is [TxLocks].Open.
func (p SQLPackage[L, _]) Open(t *testing.T, url string, size int) TxPool {
	db, err := sql.Open(p.Driver, url)
	require.NoError(t, err)
	db.SetMaxOpenConns(size)
	db.SetMaxIdleConns(size)
	t.Cleanup(func() { _ = db.Close() })
	return TxPool{
		WithTxLock: func(ctx context.Context, name string, fn func(ClientTx) error, opts ...fencelock.Option) error {
			return p.WithTxLock(ctx, db, name, p.adapt(ctx, fn), opts...)
		},
		WithTxLocks: func(ctx context.Context, names []string, fn func(ClientTx) error, opts ...fencelock.Option) error {
			return p.WithTxLocks(ctx, db, names, p.adapt(ctx, fn), opts...)
		},
		WithFence: func(ctx context.Context, name string, token fencelock.Token, fn func(ClientTx) error) error {
			return p.WithFence(ctx, db, name, token, p.adapt(ctx, fn))
		},
		WithFences: func(ctx context.Context, names []string, tokens []fencelock.Token, fn func(ClientTx) error, opts ...fencelock.Option) error {
			return p.WithFences(ctx, db, names, tokens, p.adapt(ctx, fn), opts...)
		},
		Transact: func(ctx context.Context, fn func(ClientTx) error) error {
			tx, failure := db.BeginTx(ctx, &sql.TxOptions{Isolation: p.Level})
			if failure != nil {
				return failure
			}
			defer func() { _ = tx.Rollback() }()
			if failure = p.adapt(ctx, fn, p.Declared...)(tx); failure != nil {
				return failure
			}
			return tx.Commit()
		},
		Prune: func(ctx context.Context) (int64, error) {
			require.NotNil(t, p.Prune, "the SQLPackage lacks Prune")
			return p.Prune(ctx, db)
		},
		NewLease: func() fencelock.Breaker {
			l, failure := p.NewLease(db)
			return testlock.Open(t, l, failure)
		},
		InUse: func() int { return db.Stats().InUse },
	}
}

// CallOnNewPool is for [RegisterTxWorker].
func (p SQLPackage[_, _]) CallOnNewPool(ctx context.Context, url string, names []string, fn func(ClientTx) error, opts ...fencelock.Option) error {
	db, err := sql.Open(p.Driver, url)
	if err != nil {
		return err
	}
	defer func() { _ = db.Close() }()
	return p.WithTxLocks(ctx, db, names, p.adapt(ctx, fn), opts...)
}

func (p SQLPackage[_, _]) adapt(ctx context.Context, fn func(ClientTx) error, forTxLock ...fencelock.Option) func(*sql.Tx) error {
	if fn == nil {
		return nil
	}
	return func(tx *sql.Tx) error {
		return fn(ClientTx{
			Exec: func(statement string) error {
				_, err := tx.ExecContext(ctx, statement)
				return err
			},
			Int: func(query string) (n int, err error) {
				err = tx.QueryRowContext(ctx, query).Scan(&n)
				return n, err
			},
			LeaveOpen: func(query string) error {
				_, err := tx.QueryContext(ctx, query)
				return err
			},
			TxLock: func(name string) error {
				_, err := p.TxLock(ctx, tx, name, forTxLock...)
				return err
			},
		})
	}
}
