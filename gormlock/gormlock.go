// Package gormlock has the transactions of packages [pgsql] and [mysql] for GORM. Each call takes
// a *gorm.DB on PostgreSQL, MySQL or MariaDB, and runs your function as db.Transaction would:
//
//	err := gormlock.Migrate(ctx, db) // creates our tables
//	...
//	err = gormlock.WithTxLock(ctx, db, fmt.Sprint("invoices/", id), func(tx *gorm.DB) error {
//		var v Invoice
//		if err := tx.First(&v, id).Error; err != nil {
//			return err
//		}
//		return tx.Model(&v).Update("total", v.Total+amount).Error
//	}, fencelock.Wait(5*time.Second))
//
// Use [WithTxLock] if every job on the data does all of its reading and writing in one transaction,
// and calls no other service. Otherwise use [fencelock.WithLock] and [WithFence] for all of those
// jobs. The package's example opens a Locker and GORM with one connector.
//
// The locks, rules, errors and options are those of your database's package, such as
// [pgsql.Isolation] or [mysql.ErrCommitUnknown]. In addition:
//
//   - Inside the function, use only tx. It has the conditions, hooks and plugins of db, and the
//     ctx of the call. tx.Transaction makes a savepoint. Commit or Rollback makes the call fail.
//   - Return the Error of each statement. On MySQL, the others commit if you ignore one.
//   - db must not be a transaction, because ours would commit without it.
//   - All statements run on the database that you have given to gorm.Open, also with dbresolver.
//     For the data of another source, open a *gorm.DB on that one.
//   - TranslateError applies to your statements, but not to COMMIT. DefaultTransactionTimeout does
//     not apply, so give the ctx a deadline.
package gormlock

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync/atomic"

	"gorm.io/gorm"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/mysql"
	"github.com/fencelock/fencelock/pg/pgsql"
)

// Migrate is [pgsql.Migrate] or [mysql.Migrate]. It creates our tables, and may run at every start.
func Migrate(ctx context.Context, db *gorm.DB, opts ...fencelock.Option) error {
	migrate, pool, err := choose("Migrate", db, pgsql.Migrate, mysql.Migrate)
	if err != nil {
		return err
	}
	return migrate(ctx, pool, opts...)
}

// WithTxLock runs fn in a transaction that has the lock on name. It is [pgsql.WithTxLock] or
// [mysql.WithTxLock].
func WithTxLock(
	ctx context.Context, db *gorm.DB, name string, fn func(tx *gorm.DB) error,
	opts ...fencelock.Option,
) error {
	call, pool, err := choose("WithTxLock", db, pgsql.WithTxLock, mysql.WithTxLock)
	if err != nil {
		return err
	}
	return call(ctx, pool, name, adapt(ctx, db, fn), opts...)
}

// WithTxLocks is [WithTxLock] for several names; see [pgsql.WithTxLocks] or [mysql.WithTxLocks].
func WithTxLocks(
	ctx context.Context, db *gorm.DB, names []string, fn func(tx *gorm.DB) error,
	opts ...fencelock.Option,
) error {
	call, pool, err := choose("WithTxLocks", db, pgsql.WithTxLocks, mysql.WithTxLocks)
	if err != nil {
		return err
	}
	return call(ctx, pool, names, adapt(ctx, db, fn), opts...)
}

// WithFence runs fn in a transaction, unless the fence has admitted a later holder of the lock. It
// is [pgsql.WithFence] or [mysql.WithFence].
func WithFence(
	ctx context.Context, db *gorm.DB, name string, token fencelock.Token,
	fn func(tx *gorm.DB) error, opts ...fencelock.Option,
) error {
	call, pool, err := choose("WithFence", db, pgsql.WithFence, mysql.WithFence)
	if err != nil {
		return err
	}
	return call(ctx, pool, name, token, adapt(ctx, db, fn), opts...)
}

// WithFences is [WithFence] under several locks; see [pgsql.WithFences] or [mysql.WithFences].
func WithFences(
	ctx context.Context, db *gorm.DB, names []string, tokens []fencelock.Token,
	fn func(tx *gorm.DB) error, opts ...fencelock.Option,
) error {
	call, pool, err := choose("WithFences", db, pgsql.WithFences, mysql.WithFences)
	if err != nil {
		return err
	}
	return call(ctx, pool, names, tokens, adapt(ctx, db, fn), opts...)
}

// choose returns the function for the dialect of db, and the pool to give it.
func choose[F any](function string, db *gorm.DB, forPostgres, forMySQL F) (f F, _ *sql.DB, _ error) {
	pool, err := poolOf(db)
	switch {
	case err != nil:
	case db.Name() == "postgres":
		return forPostgres, pool, nil
	case db.Name() == "mysql":
		return forMySQL, pool, nil
	default:
		err = fmt.Errorf("the dialect is %q, but must be postgres or mysql, also in tests", db.Name())
	}
	return f, nil, fmt.Errorf("fencelock: gormlock.%s: %w", function, err)
}

// poolOf returns the pool that gorm.Open has got. It does not follow a clause of dbresolver, which
// picks one of several sources at random, so each could have a holder.
func poolOf(db *gorm.DB) (*sql.DB, error) {
	if db == nil || db.Statement == nil {
		return nil, errors.New("the *gorm.DB is nil, or was not opened")
	}
	if db.Error != nil {
		return nil, db.Error
	}
	pool, err := unwrap(db.Statement.ConnPool)
	if err != nil {
		return nil, err
	}
	if opened, _ := unwrap(db.ConnPool); opened != pool {
		return nil, errors.New("the *gorm.DB was switched to another pool, as by dbresolver; " +
			"call gorm.Open for the primary that has the data, and pass that without such a clause")
	}
	return pool, nil
}

// unwrap is stricter than gorm.DB.DB, which also finds the pool behind a transaction or a wrapper.
func unwrap(pool gorm.ConnPool) (*sql.DB, error) {
	switch pool := pool.(type) {
	case *sql.DB:
		return pool, nil
	case *gorm.PreparedStmtDB:
		return unwrap(pool.ConnPool)
	case gorm.TxCommitter:
		return nil, errors.New("the *gorm.DB is a transaction, and ours would commit without it; " +
			"make this call the outer one, and give WithTxLocks or WithFences all the names")
	}
	return nil, fmt.Errorf("the ConnPool is a %T, which our transaction would bypass; "+
		"it must be a *sql.DB", pool)
}

// adapt turns fn into a function for package pgsql or mysql, which refuse nil.
func adapt(ctx context.Context, db *gorm.DB, fn func(*gorm.DB) error) func(*sql.Tx) error {
	if fn == nil {
		return nil
	}
	return func(tx *sql.Tx) error {
		lent := &lentTx{Tx: tx}
		// Clauses gives the conditions with which a query of db would start, such as a tenant's.
		// WithContext alone would bring back those that Session(NewDB) has dropped.
		session := db.Clauses().WithContext(ctx)
		session.Statement.ConnPool = lent
		if err := fn(session); err != nil {
			return err
		}
		if lent.ended.Load() {
			return errEnded
		}
		return session.Error // after a failed RollbackTo, GORM has skipped all later statements
	}
}

var errEnded = errors.New("fencelock: gormlock: the function has called Commit or Rollback; " +
	"return nil or an error instead, and use tx.Transaction for a part of the work")

// lentTx is a transaction that the function cannot end. In a transaction, GORM's Begin fails, but
// Commit on its result would still commit all earlier writes and free the lock.
type lentTx struct {
	*sql.Tx
	ended atomic.Bool // the function has tried
}

var _ gorm.Tx = (*lentTx)(nil) // or dbresolver and PrepareStmt would leave the transaction

func (tx *lentTx) Commit() error { return tx.Rollback() }

func (tx *lentTx) Rollback() error {
	tx.ended.Store(true)
	return errEnded
}
