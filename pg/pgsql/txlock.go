package pgsql

import (
	"context"
	"database/sql"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/option"
	"github.com/fencelock/fencelock/internal/pgstore"
)

// TxToken is the number that [TxLock] returns. It rises from one committed transaction that had the
// lock to the next, so you can use it as a version of the data. It is not a fencelock.Token, because
// a rollback undoes it and the next transaction may get the same number.
type TxToken int64

// TxLock locks name until tx ends. It is the same lock as pg.TxLock, whose documentation has the
// details. It waits until ctx ends, which also ends tx. With fencelock.Wait(0) it makes one attempt;
// if the error matches fencelock.ErrHeld, tx can go on. After any other error, roll tx back.
//
// Prefer [WithTxLock]. TxLock is for a transaction that somebody else begins, and for a second name
// that nobody leases. It does not exclude a lease, and each of its waiters takes a connection.
//
// The lock cannot be lost while tx can still commit, so writes in tx need no fence if only TxLock
// locks that name. Do not use the name for a lease too.
//
// Under READ COMMITTED, every later statement sees what earlier holders have committed. Under a
// stricter level, TxLock fails with SQLSTATE 40001 if tx could miss that; then run the transaction
// again. tx must have no savepoint.
//
// The options are fencelock.Wait(0), fencelock.Prefix, [Schema] and [TablePrefix].
func TxLock(ctx context.Context, tx *sql.Tx, name string, opts ...fencelock.Option) (TxToken, error) {
	tables, set, err := options("pgsql.TxLock", option.ForTxLock, opts)
	if err != nil {
		return 0, err
	}
	if tx == nil {
		return 0, errNilTx("pgsql.TxLock")
	}
	token, err := pgstore.TxLock(ctx, "pgsql.TxLock", transaction{tx}, tables, set, name)
	return TxToken(token), err
}
