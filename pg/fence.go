package pg

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/option"
	"github.com/fencelock/fencelock/internal/pgstore"
	"github.com/fencelock/fencelock/internal/sqlkit"
)

// Fence protects data in this database during one transaction of yours. It implements fencelock.Fence. The tokens can
// come from any backend.
//
// Admit locks the row of the fence until the transaction ends, so no later holder is admitted
// between this check and your commit. Call it before you read what you will write. A rollback also
// undoes the admission. If you have several names, admit them in byte order.
//
// If the transaction of an earlier holder has locked the row, Admit waits for its end, but not longer than 10 seconds.
// So that a process that hangs between Admit and COMMIT does not block all later holders, set
// idle_in_transaction_session_timeout for the role; see [docs/postgres.md#idle-transactions].
//
// Under REPEATABLE READ or SERIALIZABLE, Admit fails with SQLSTATE 40001 if it had to wait, or if the transaction has
// already read old data. Then run the transaction again.
//
// With the default prefix, the record of the name "n" is the row of fencelock_fences with
// key = sha256('fencelock/n').
//
// A Fence is not safe for concurrent use, because its transaction is not.
//
// [docs/postgres.md#idle-transactions]: https://github.com/fencelock/fencelock/blob/main/docs/postgres.md#idle-transactions
type Fence struct{ f pgstore.Fence }

// NewFence returns a fence for the rest of tx. Admit fails after a savepoint, because a rollback to it would undo Admit but
// not the transaction. So call Admit before any nested transaction, even one that is rolled back. Only the options
// fencelock.Prefix, Schema and TablePrefix are allowed.
func NewFence(tx pgx.Tx, opts ...fencelock.Option) (*Fence, error) {
	t, set, err := inTx("NewFence", tx, opts, option.ForNames)
	if err != nil {
		return nil, err
	}
	return &Fence{pgstore.Fence{Tx: unprepared{tx}, Tables: t, Prefix: set.Prefix}}, nil
}

// Strict returns the same fence with strict writes: each Admit is a write, and
// each token may write once. Use it where a write must not be repeated, as for
// an increment.
func (f *Fence) Strict() *Fence {
	s := *f
	s.f.Strict = true
	return &s
}

// Admit admits t for name; see fencelock.Fence. After any error, roll the transaction back.
func (f *Fence) Admit(ctx context.Context, name string, t fencelock.Token) error {
	return f.f.Admit(ctx, name, t)
}

// ErrNoRow is what StaleOrMissing returns if there is no row.
var ErrNoRow = sqlkit.ErrNoRow

// StaleOrMissing says why a fenced UPDATE, such as
//
//	UPDATE accounts SET balance = $1, fence_token = $2 WHERE id = $3 AND fence_token <= $2
//
// has changed no row. query selects the fence_token of that row, by args, in the
// same transaction. The error is a *fencelock.StaleError if the row's token is
// above t, ErrNoRow if there is no such row, else one that says that another part
// of the WHERE excludes the row, or the row has changed since. The column should be
// bigint NOT NULL DEFAULT 0.
//
// The UPDATE above is safe only if it depends on no earlier read. Otherwise, store the token and
// read in one UPDATE … RETURNING that commits on its own, and require an equal token in the write;
// see [docs/sql.md#a-token-in-the-row]. If a failover has lost that admission, the error is neither
// a StaleError nor ErrNoRow.
//
// [docs/sql.md#a-token-in-the-row]: https://github.com/fencelock/fencelock/blob/main/docs/sql.md#a-token-in-the-row
func StaleOrMissing(ctx context.Context, tx pgx.Tx, name string, t fencelock.Token, query string, args ...any) error {
	if tx == nil {
		return fmt.Errorf("fencelock: pg.StaleOrMissing: %w", errNilTx)
	}
	return pgstore.StaleOrMissing(ctx, defaultMode{tx}, name, t, query, args)
}

var errNilTx = errors.New("the transaction is nil; begin one with Begin")

// inTx checks the arguments of what works in a transaction of the caller's.
func inTx(what string, tx pgx.Tx, opts []fencelock.Option, use option.Use) (*pgstore.Tables, option.Set, error) {
	set, err := lease.Options("pg."+what, use, opts, pgstore.OptionKeys...)
	if err != nil {
		return nil, set, err
	}
	var t *pgstore.Tables
	if tx == nil {
		err = errNilTx
	} else {
		t, err = pgstore.TablesOf(set)
	}
	if err != nil {
		return nil, set, fmt.Errorf("fencelock: pg.%s: %w", what, err)
	}
	return t, set, nil
}
