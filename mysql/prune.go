package mysql

import (
	"context"
	"database/sql"
	"encoding/hex"
	"fmt"
	"slices"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/sqlkit"
)

// week is how long a name must be unused before it is pruned. By then the clock is ahead of the counter, so a new counter
// starts above the old one.
const week = 7 * sqlkit.Day

// Prune deletes the rows of names that nobody has used for 7 days, and returns the number of names. It may run at any time.
// Call it now and then if you lock names that are used only once, such as order numbers. It leaves the rows of fences alone,
// because they must live as long as the data. Of the options, only TablePrefix is allowed here.
func Prune(ctx context.Context, db *sql.DB, opts ...fencelock.Option) (int64, error) {
	t, _, err := only("Prune", opts, 0)
	if err == nil {
		if err = checkPool(db); err != nil {
			err = fmt.Errorf("fencelock: mysql.Prune: %w", err)
		}
	}
	if err != nil {
		return 0, err
	}
	p := newCommittingPool(pool{db})
	n, err := t.prune(ctx, p)
	if err == nil {
		err = t.pruneRows(ctx, p)
	}
	if err != nil {
		return n, fmt.Errorf("fencelock: mysql.Prune: %w", err)
	}
	return n, nil
}

// batches calls f with the keys that query finds, until it finds none or f has deleted none of them.
func (t tables) batches(ctx context.Context, p *committingPool, query string, f func(keys []sqlkit.Key) (int64, error)) (int64, error) {
	var total int64
	for {
		found, err := p.column(ctx, t.text(query, values{}))
		if err != nil || len(found) == 0 {
			return total, err
		}
		n, err := f(parseKeys(found))
		total += n
		if err != nil || n == 0 {
			return total, err
		}
	}
}

// prune looks without locking first, because a DELETE locks all rows that it reads. It leaves out the locks that sessions
// hold, even if they have held them for longer than a week: Break needs the row to find the session.
func (t tables) prune(ctx context.Context, p *committingPool) (int64, error) {
	return t.batches(ctx, p, oldSQL, func(keys []sqlkit.Key) (n int64, err error) {
		there, err := p.column(ctx, t.text(keysSQL, values{keys: keys}))
		if err != nil {
			return 0, err
		}
		unlocked, err := p.column(ctx, t.text(unlockedSQL, values{keys: keys}))
		if err != nil {
			return 0, err
		}
		locked := without(there, unlocked)
		keys = slices.DeleteFunc(keys, func(k sqlkit.Key) bool { return slices.Contains(locked, k.Hex()) })
		if len(keys) == 0 {
			return 0, nil
		}
		err = p.run(ctx, func(q querier) error {
			res, err := q.ExecContext(ctx, t.text(pruneSQL, values{keys: keys}))
			if err == nil {
				n, err = res.RowsAffected()
			}
			return failure(ctx, err)
		})
		return n, err
	})
}

// pruneRows deletes the rows of NewRow and TxLock that have no counter any more and that nobody has locked.
func (t tables) pruneRows(ctx context.Context, p *committingPool) error {
	_, err := t.batches(ctx, p, idleSQL, func(keys []sqlkit.Key) (n int64, err error) {
		err = sqlkit.Retry(ctx, isRetryable, func() error {
			n, err = t.pruneFreeRows(ctx, p, keys)
			return err
		})
		return n, err
	})
	return err
}

func (t tables) pruneFreeRows(ctx context.Context, p *committingPool, keys []sqlkit.Key) (int64, error) {
	// Not READ COMMITTED, because then no statement can write if the server has binlog_format=STATEMENT.
	tx, err := p.db.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelRepeatableRead})
	if err != nil {
		return 0, failure(ctx, err)
	}
	defer func() { _ = tx.Rollback() }() // does nothing after Commit
	found, err := column(ctx, tx, t.text(lockUnlockedSQL, values{keys: keys}))
	if err != nil || len(found) == 0 {
		return 0, err
	}
	if _, err := exec(ctx, tx, t.text(pruneRowsSQL, values{keys: parseKeys(found)})); err != nil {
		return 0, err
	}
	return int64(len(found)), failure(ctx, tx.Commit())
}

// parseKeys reads what LOWER(HEX(lock_key)) gave.
func parseKeys(hexes []string) []sqlkit.Key {
	keys := make([]sqlkit.Key, len(hexes))
	for i, h := range hexes {
		_, _ = hex.Decode(keys[i][:], []byte(h))
	}
	return keys
}
