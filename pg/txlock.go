package pg

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/option"
	"github.com/fencelock/fencelock/internal/pgstore"
)

// TxToken is the number that TxLock returns. It rises from one committed transaction that had the lock to the next, so
// you can use it as a version of the data. It is not a fencelock.Token: a rollback undoes it, and the next transaction
// gets the same number, so a fence elsewhere cannot tell the two apart.
type TxToken int64

// TxLock locks name until tx ends. It waits for the lock until ctx ends; as always in pgx, this then closes the
// connection and ends tx. With fencelock.Wait(0) it makes one attempt. If somebody else has the lock, the error matches
// fencelock.ErrHeld and tx can go on.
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
// The wait is an ordinary statement of tx. So your lock_timeout and statement_timeout also end it, and CREATE INDEX
// CONCURRENTLY waits for it.
//
// The lock cannot be lost while tx can still commit, so writes in tx need no fence. TxLock works
// behind poolers, and also excludes the holders of [NewAdvisory].
//
// Under READ COMMITTED, every statement after TxLock sees what earlier holders have committed. Under
// REPEATABLE READ and SERIALIZABLE, TxLock fails with SQLSTATE 40001 if another TxLock on the name has
// committed since tx took its snapshot; then run the transaction again. Under these two levels it
// refuses a name that session locks have used, because tx could miss what their holders have written.
//
// tx must be an outermost transaction without savepoints. pgx leaves the savepoint of a nested
// transaction that was rolled back. After any error but ErrHeld, roll tx back.
//
// The lock belongs to the whole database: only fencelock.Prefix separates users, Schema does not.
// CockroachDB is refused, because its advisory lock functions may not lock.
//
// A lease, row lock or token source with the same name waits for tx, which keeps their counter
// locked. The options fencelock.Prefix, fencelock.Wait(0), Schema and TablePrefix are allowed here.
func TxLock(ctx context.Context, tx pgx.Tx, name string, opts ...fencelock.Option) (TxToken, error) {
	t, set, err := inTx("TxLock", tx, opts, option.ForTxLock)
	if err != nil {
		return 0, err
	}
	if c := tx.Conn(); c != nil && isCockroachDB(c) {
		return 0, fmt.Errorf("fencelock: pg.TxLock: %w", pgstore.ErrCockroachDB)
	}
	token, err := pgstore.TxLock(ctx, "pg.TxLock", unprepared{tx}, t, set, name)
	return TxToken(token), err
}

// isCockroachDB reports whether the server has announced itself as CockroachDB.
func isCockroachDB(c *pgx.Conn) bool { return c.PgConn().ParameterStatus("crdb_version") != "" }
