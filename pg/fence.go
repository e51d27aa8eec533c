package pg

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/option"
	"github.com/fencelock/fencelock/internal/sqlkit"
)

// Fence protects data in this database during one transaction of yours. It implements fencelock.Fence. The tokens can
// come from any backend.
//
// Admit locks the row of the fence until the transaction ends, so no later holder is admitted between this check and
// your commit. Call it before you read what you will write. A rollback also undoes the claim.
//
// If the transaction of an earlier holder has locked the row, Admit waits for its end, but not longer than 10 seconds.
// So that a process that hangs between Admit and COMMIT does not block all later holders, set a limit in the URL of
// your pool, such as idle_in_transaction_session_timeout=10s. The server then ends its transaction.
//
// Under REPEATABLE READ or SERIALIZABLE, Admit fails with SQLSTATE 40001 if it had to wait, or if the transaction has
// already read old data. Then run the transaction again.
//
// A Fence is not safe for concurrent use, because its transaction is not.
type Fence struct {
	tx     pgx.Tx
	t      *tables
	prefix string
	strict bool
}

// NewFence returns a fence for the rest of tx. Admit fails after a savepoint, because a rollback to it would undo Admit but
// not the transaction. So call Admit before any nested transaction, even one that is rolled back. Only the options
// fencelock.Prefix, Schema and TablePrefix are allowed.
func NewFence(tx pgx.Tx, opts ...fencelock.Option) (*Fence, error) {
	t, set, err := inTx("NewFence", tx, opts, option.Prefix)
	if err != nil {
		return nil, err
	}
	return &Fence{tx: tx, t: t, prefix: set.Prefix}, nil
}

// Strict returns the same fence with strict writes: each Admit is a write, and
// each token may write once. Use it where a write must not be repeated, as for
// an increment.
func (f *Fence) Strict() *Fence {
	s := *f
	s.strict = true
	return &s
}

// admitWait is how long Admit waits for another transaction. The transaction of an earlier holder needs some time to
// commit, but a process that was stopped between Admit and COMMIT would block all later holders.
var admitWait = 10 * time.Second

var errNested = errors.New("the transaction has a savepoint, and a rollback to it would undo this call but not the whole transaction; " +
	"make this call in the outermost transaction, before any nested one (pgx keeps the savepoint of a nested transaction after its rollback)")

// Admit claims name for t; see fencelock.Fence. After any error, roll the transaction back.
func (f *Fence) Admit(ctx context.Context, name string, t fencelock.Token) error {
	if err := lease.CheckName(name); err != nil {
		return err
	}
	if err := sqlkit.CheckToken(name, t); err != nil {
		return err
	}
	key := f.prefix + name
	var top *bool
	err := f.tx.QueryRow(ctx, f.t.sql("admit.sql"), pgx.QueryExecModeExec,
		keyArg(key), sqlkit.Label(key), int64(t), f.strict, admitWait.Milliseconds()).Scan(&top, nil)
	if err == nil && top == nil {
		var want int64
		err = f.tx.QueryRow(ctx, "SELECT greatest(claimed, CASE WHEN $2::boolean THEN written + 1 ELSE 0 END) FROM "+f.t.fences+
			" WHERE key = $1::bytea", pgx.QueryExecModeExec, keyArg(key), f.strict).Scan(&want)
		if err == nil {
			return &fencelock.StaleError{Name: name, Have: t, Want: fencelock.Token(want)}
		}
	}
	if code(err) == lockNotAvailable {
		err = fmt.Errorf("another transaction has admitted a token and has not ended yet; its process may be paused or hang; "+
			"to let the server end such transactions, set idle_in_transaction_session_timeout in the connection URL: %w", err)
	}
	if err == nil && !*top {
		err = errNested
	}
	if err != nil {
		return fmt.Errorf("fencelock: fence %q: %w", name, explain(err))
	}
	return nil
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
func StaleOrMissing(ctx context.Context, tx pgx.Tx, name string, t fencelock.Token, query string, args ...any) error {
	if isNil(tx) {
		return fmt.Errorf("fencelock: pg.StaleOrMissing: %w", errNilTx)
	}
	var have *int64
	switch err := tx.QueryRow(ctx, query, args...).Scan(&have); {
	case errors.Is(err, pgx.ErrNoRows):
		return fmt.Errorf("fencelock: %q: %w", name, ErrNoRow)
	case err != nil:
		return fmt.Errorf("fencelock: %q: %w", name, err)
	case have == nil:
		return fmt.Errorf("fencelock: %q: the fence token of the row is NULL, so no comparison can match it; declare the column NOT NULL DEFAULT 0", name)
	}
	return sqlkit.Classify(name, t, fencelock.Token(*have))
}

var errNilTx = errors.New("the transaction is nil; begin one with Begin")

func isNil(tx pgx.Tx) bool {
	v := reflect.ValueOf(tx)
	return !v.IsValid() || v.Kind() == reflect.Pointer && v.IsNil()
}

// inTx checks the arguments of what works in a transaction of the caller's.
func inTx(what string, tx pgx.Tx, opts []fencelock.Option, fields option.Field) (*tables, option.Set, error) {
	set, err := sqlkit.Only("pg", what, opts, fields, ownKeys...)
	if err != nil {
		return nil, set, err
	}
	var t *tables
	if isNil(tx) {
		err = errNilTx
	} else {
		t, err = tablesOf(set)
	}
	if err != nil {
		return nil, set, fmt.Errorf("fencelock: pg.%s: %w", what, err)
	}
	return t, set, nil
}
