package mysql

import (
	"context"
	"database/sql"
	"slices"
	"time"

	"github.com/fencelock/fencelock/internal/sqlkit"
)

// runner runs statements. The text of a statement contains its values, because go-sql-driver needs two round trips for a
// statement with arguments: it prepares, executes and closes it. Those that run often are prepared once, see stmts.
type runner interface {
	exec(ctx context.Context, text string) (result, error)
	// row scans the only row of the result.
	row(ctx context.Context, text string, dest ...any) error
}

// result is what a statement that changes rows returns.
type result struct {
	// value is what the statement has last passed to LAST_INSERT_ID(…). It is 0 if it has not called
	// that, or if a trigger has run afterwards.
	value uint64

	// rows is the number of rows that it has changed or, with clientFoundRows, found.
	rows int64

	// sent is no later than the moment at which the statement was sent. A TTL counts from then, and not
	// from the round trips that prepared it.
	sent time.Time
}

// matched reports whether an UPDATE has found its row. It must either change the row, or call
// LAST_INSERT_ID(…).
func (r result) matched() bool { return r.rows > 0 || r.value != 0 }

// querier is a *sql.DB, *sql.Conn or *sql.Tx.
type querier interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
}

func exec(ctx context.Context, q querier, text string) (result, error) {
	sent := time.Now()
	res, err := q.ExecContext(ctx, text)
	return resultOf(ctx, sent, res, err)
}

func resultOf(ctx context.Context, sent time.Time, res sql.Result, err error) (result, error) {
	if err != nil {
		return result{}, failure(ctx, err)
	}
	id, err := res.LastInsertId()
	if err != nil {
		return result{}, err
	}
	rows, err := res.RowsAffected()
	return result{uint64(id), rows, sent}, err
}

func row(ctx context.Context, q querier, text string, dest ...any) error {
	return failure(ctx, q.QueryRowContext(ctx, text).Scan(dest...))
}

// eachRow calls scan for each row of a query.
func eachRow(ctx context.Context, q querier, text string, scan func(*sql.Rows) error) error {
	rows, err := q.QueryContext(ctx, text)
	if err != nil {
		return failure(ctx, err)
	}
	defer func() { _ = rows.Close() }()
	for rows.Next() {
		if err = scan(rows); err != nil {
			return failure(ctx, err)
		}
	}
	return failure(ctx, rows.Err())
}

// queryKeys returns the keys that a query finds.
func queryKeys(ctx context.Context, q querier, text string) (keys []sqlkit.Key, err error) {
	err = eachRow(ctx, q, text, func(rows *sql.Rows) error {
		var column []byte
		scanErr := rows.Scan(&column)
		var key sqlkit.Key
		copy(key[:], column)
		keys = append(keys, key)
		return scanErr
	})
	if err != nil {
		return nil, err
	}
	return keys, nil
}

// keysOf returns the key of each prefix + name.
func keysOf(names []string) []sqlkit.Key {
	keys := make([]sqlkit.Key, len(names))
	for i, name := range names {
		keys[i] = sqlkit.KeyOf(name)
	}
	return keys
}

// firstWithout returns the index of the first key that is not in taken, or -1.
func firstWithout(keys, taken []sqlkit.Key) int {
	isTaken := among(taken)
	return slices.IndexFunc(keys, func(k sqlkit.Key) bool { return !isTaken(k) })
}

// without returns the elements of all that are not in some.
func without(all, some []sqlkit.Key) []sqlkit.Key {
	return slices.DeleteFunc(slices.Clone(all), among(some))
}

// among returns a function that reports in constant time whether a key is one of keys.
func among(keys []sqlkit.Key) func(sqlkit.Key) bool {
	set := make(map[sqlkit.Key]bool, len(keys))
	for _, k := range keys {
		set[k] = true
	}
	return func(k sqlkit.Key) bool { return set[k] }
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

// inTx runs statements in the caller's transaction. It repeats nothing, because a deadlock has rolled everything back.
type inTx struct{ tx *sql.Tx }

func (t inTx) exec(ctx context.Context, text string) (result, error) { return exec(ctx, t.tx, text) }

func (t inTx) row(ctx context.Context, text string, dest ...any) error {
	return row(ctx, t.tx, text, dest...)
}
