package pg

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/option"
	"github.com/fencelock/fencelock/internal/sqlkit"
)

// TxToken is the number that TxLock returns. It rises from one committed transaction that had the lock to the next, so
// you can use it as a version of the data. It is not a fencelock.Token: a rollback undoes it, and the next transaction
// gets the same number, so a fence elsewhere cannot tell the two apart.
type TxToken int64

// TxLock locks name until tx ends. It waits for the lock until ctx ends; as always in pgx, this then closes the
// connection and ends tx. With fencelock.Wait(0) it makes one attempt. If somebody else has the lock, the error matches
// fencelock.ErrHeld and tx can go on.
//
// The wait is an ordinary statement of tx. So your lock_timeout and statement_timeout also end it, and CREATE INDEX
// CONCURRENTLY waits for it.
//
// The lock cannot be lost while tx can still commit, so writes in tx need no fence if only TxLock locks that name. TxLock
// works behind poolers.
//
// TxLock also excludes the holders of [NewAdvisory] on that name. But such a holder may lose its lock without noticing, and
// write after tx has committed. A fence only refuses that write if tx has admitted its own, greater token:
//
//	token, err := pg.TxLock(ctx, tx, name)
//	...
//	err = fence.Admit(ctx, name, fencelock.Token(token)) // the fence of tx
//
// The isolation level of tx must be READ COMMITTED, which is the default. Then every statement after TxLock sees what
// earlier holders have committed. Under REPEATABLE READ and SERIALIZABLE, it could see older data, so TxLock refuses to
// work. tx must be an outermost transaction without savepoints. pgx leaves the savepoint of a nested transaction that
// was rolled back.
//
// Do not use a name for both TxLock and a lease, row lock or token source. They share a counter, which tx keeps locked
// until it ends. The options fencelock.Prefix, fencelock.Wait(0), Schema and TablePrefix are allowed here.
func TxLock(ctx context.Context, tx pgx.Tx, name string, opts ...fencelock.Option) (TxToken, error) {
	t, set, err := inTx("TxLock", tx, opts, option.Prefix|option.Wait)
	if err != nil {
		return 0, err
	}
	if set.Given(option.Wait) && set.Wait > 0 {
		return 0, fmt.Errorf("fencelock: pg.TxLock: option Wait(%v) is not allowed here, only Wait(0); to limit the wait, give ctx a deadline", set.Wait)
	}
	if err := lease.CheckName(name); err != nil {
		return 0, err
	}
	token, err := txLock(ctx, tx, t, set.Prefix+name, !set.Given(option.Wait))
	if errors.Is(err, fencelock.ErrHeld) {
		return 0, &fencelock.HeldError{Name: name}
	}
	if err != nil {
		return 0, fmt.Errorf("fencelock: lock %q in a transaction: %w", name, err)
	}
	return token, nil
}

var errIsolation = errors.New("TxLock needs the isolation level READ COMMITTED; " +
	"otherwise the transaction may not see what earlier holders of the lock have committed; " +
	"begin it with pgx.TxOptions{IsoLevel: pgx.ReadCommitted}")

// txLock takes the advisory lock before it raises the counter, so that the tokens rise in the order of the holders.
func txLock(ctx context.Context, tx pgx.Tx, t *tables, key string, wait bool) (token TxToken, err error) {
	// In a stricter transaction, this statement takes the snapshot for all later ones. So it does not even ask for the
	// lock.
	lock := "pg_try_advisory_xact_lock($1::bigint)"
	if wait {
		lock = "pg_advisory_xact_lock($1::bigint) IS NOT NULL"
	}
	var got *bool
	err = tx.QueryRow(ctx, "SELECT CASE WHEN current_setting('transaction_isolation') LIKE 'read%' THEN "+lock+" END",
		pgx.QueryExecModeExec, sqlkit.KeyOf(key).Int64()).Scan(&got)
	switch {
	case err != nil:
		return 0, err
	case got == nil:
		return 0, errIsolation
	case !*got:
		return 0, fencelock.ErrHeld
	}
	top := false
	err = tx.QueryRow(ctx, t.sql("txlock.sql"), pgx.QueryExecModeExec, keyArg(key), sqlkit.Label(key)).Scan(&token, &top)
	if err == nil && !top {
		err = errNested // the lock, too, would end with the savepoint
	}
	return token, explain(err)
}
