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
// Prefer [WithTxLock] or [WithTxLocks]. TxLock is for a transaction that somebody else begins, and
// for a name that you only learn inside the transaction. Lock several names in the order of
// slices.Sort, as WithTxLocks does, or two transactions can deadlock.
//
// It fails inside fencelock.WithLock for the same name, and while the name has a lease. Neither
// error matches ErrHeld. It also writes the name's fence record, so even with Wait(0) it waits for
// a running [WithFence]. Once tx has committed, the fence refuses every token that it has admitted
// before, and all former holders of a Locker of this database.
//
// Each name takes an entry in the lock table that all sessions of the server share. With the
// default settings, it is full at about 12,000 names, and then other programs fail, too. So split
// such work into several transactions, or move all jobs on that data to leases.
//
// It sets no idle timeout, so outside WithTxLock a paused holder blocks the others unless the
// server has one. Each waiter occupies a connection. Many waiters fill the pool, and leases that
// are renewed through it then expire. If their process freezes, each of its waiters gets the lock
// in turn, and keeps it for one idle timeout.
//
// The lock cannot be lost while tx can still commit, so writes in tx need no fence.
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
