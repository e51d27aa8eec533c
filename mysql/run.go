package mysql

import (
	"context"
	"database/sql"
	"time"

	"github.com/fencelock/fencelock/internal/sqlkit"
)

// runner runs statements. The text of a statement contains its values, because go-sql-driver needs two round trips for a
// statement with arguments: it prepares, executes and closes it. Those that run often are prepared once, see stmts.
type runner interface {
	// exec returns the value that the statement has passed to LAST_INSERT_ID(…), or 0 if it has not called that. The number
	// of affected rows is useless, because it depends on clientFoundRows.
	exec(ctx context.Context, text string) (result uint64, err error)
	// row scans the only row of the result.
	row(ctx context.Context, text string, dest ...any) error
}

// querier is a *sql.DB, *sql.Conn or *sql.Tx.
type querier interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
}

func exec(ctx context.Context, q querier, text string) (uint64, error) {
	res, err := q.ExecContext(ctx, text)
	return resultOf(ctx, res, err)
}

func resultOf(ctx context.Context, res sql.Result, err error) (uint64, error) {
	if err != nil {
		return 0, failure(ctx, err)
	}
	id, err := res.LastInsertId()
	return uint64(id), err
}

func row(ctx context.Context, q querier, text string, dest ...any) error {
	return failure(ctx, q.QueryRowContext(ctx, text).Scan(dest...))
}

// failure returns the error for the caller, which is that of ctx if ctx has ended. A dialer with the deadline of ctx may
// notice the end a moment before ctx does.
func failure(ctx context.Context, err error) error {
	if err == nil {
		return nil
	}
	if at, ok := ctx.Deadline(); ok && !time.Now().Before(at) {
		<-ctx.Done()
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return explain(err)
}

// pool runs statements on any connection of the caller's pool. See committingPool if a statement changes something.
type pool struct{ db *sql.DB }

func (p pool) exec(ctx context.Context, text string) (result uint64, err error) {
	err = sqlkit.Retry(ctx, isRetryable, func() error {
		result, err = exec(ctx, p.db, text)
		return err
	})
	return result, err
}

func (p pool) row(ctx context.Context, text string, dest ...any) error {
	return sqlkit.Retry(ctx, isRetryable, func() error {
		return row(ctx, p.db, text, dest...)
	})
}

// inTx runs statements in the caller's transaction. It repeats nothing, because a deadlock has rolled everything back.
type inTx struct{ tx *sql.Tx }

func (t inTx) exec(ctx context.Context, text string) (uint64, error) { return exec(ctx, t.tx, text) }

func (t inTx) row(ctx context.Context, text string, dest ...any) error {
	return row(ctx, t.tx, text, dest...)
}

// sleep reports whether d passed before ctx ended.
func sleep(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-ctx.Done():
		return false
	}
}
