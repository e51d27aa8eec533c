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
// jobs. The package's example opens a Locker and GORM from one URL.
//
// The locks, rules, errors and options are those of your database's package, such as
// [pgsql.Isolation] or [mysql.ErrCommitUnknown]. In addition:
//
//   - Inside the function, use only tx. It has the conditions, hooks and plugins of db. Its context
//     is the ctx of the call, with any further values that db has got from WithContext. If both
//     name a tenant, the ctx wins. So put another tenant into the ctx, and not into db.
//   - The function above can undo a concurrent UPDATE that lacks its lock, such as one of all
//     invoices. If you have one, read with tx.Clauses(clause.Locking{Strength: "NO KEY UPDATE"}) on
//     PostgreSQL, where "UPDATE" would also wait for foreign keys, and with "UPDATE" on MySQL. That
//     protects only a write in the same transaction; see docs/sql.md#bulk-updates.
//   - tx.Transaction makes a savepoint. Do not call Begin, Commit or Rollback, nor Connection,
//     which leaves the transaction.
//   - tx.Statement.ConnPool is the *sql.Tx, also with PrepareStmt. Pass it to libraries that must
//     write in the same transaction, such as a job queue.
//   - Return the Error of each statement. On MySQL, the others commit if you ignore one.
//   - db must not be a transaction, because ours would commit without it.
//   - Lock around Create or Save, and never in a model's hook. With SkipDefaultTransaction, we
//     cannot refuse a call in a hook, and its lock ends before the row is written. Two rows can
//     then get the same number, for example.
//   - All statements run on the *sql.DB of gorm.Open, also with dbresolver. For the data of another
//     source, open a *gorm.DB on that one. A ConnPool of another type is refused.
//   - TranslateError applies to your statements, but not to COMMIT. DefaultTransactionTimeout does
//     not apply, so give the ctx a deadline.
//
// # AutoMigrate
//
// Run AutoMigrate under [fencelock.WithLock] alone, as the package's example does. Inside WithFence
// or WithTxLock, it can deadlock with live requests on PostgreSQL, and on MySQL it ends the
// transaction. The price is that the statement of a killed process can outlast its lock. The next
// AutoMigrate can then fail once with "already exists" or "Duplicate column name".
//
// With dbresolver, call AutoMigrate on db.Clauses(dbresolver.Write), or it looks for the tables on
// a replica.
//
// A new column can still fail some live requests, which their clients must repeat. MySQL reports
// "Table definition has changed" to a transaction that has begun before the change. PostgreSQL
// reports "cached plan must not change result type", unless you set GORM's option QueryFields.
//
// With QueryFields, GORM takes each field of a model for a column. So a query fails if its model
// has a computed field, as with the tag "->;-:migration", unless it has a Select, or an Omit of
// that field.
package gormlock

import (
	"context"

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
	return migrate(withValuesOf(ctx, db.Statement.Context), pool, opts...)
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
	ctx = withValuesOf(ctx, db.Statement.Context)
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
	ctx = withValuesOf(ctx, db.Statement.Context)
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
	ctx = withValuesOf(ctx, db.Statement.Context)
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
	ctx = withValuesOf(ctx, db.Statement.Context)
	return call(ctx, pool, names, tokens, adapt(ctx, db, fn), opts...)
}
