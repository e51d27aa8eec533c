package pg

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/sqlkit"
)

// Prune deletes the rows of names that nobody has used for a week, and returns the number of names. It may run at any time,
// and reads the whole table. Call it now and then if you lock names that are used only once, such as order numbers. It leaves
// the rows of fences alone; delete them with the data that they protect. Of the options, Schema and TablePrefix are allowed.
func Prune(ctx context.Context, pool *pgxpool.Pool, opts ...fencelock.Option) (int64, error) {
	db, _, err := open("Prune", pool, opts, 0)
	if err != nil {
		return 0, err
	}
	n, err := db.prune(ctx)
	if err != nil {
		return n, fmt.Errorf("fencelock: pg.Prune: %w", explain(err))
	}
	return n, nil
}

// prune uses many short statements, so that no name is locked for long. If the server ends one because of a timeout, it would
// probably do so again, so prune returns the error.
func (d *database) prune(ctx context.Context) (total int64, err error) {
	for _, file := range []string{"prune.sql", "prune_rows.sql"} {
		for last := []byte{}; last != nil; {
			var n int64
			err := sqlkit.Retry(ctx, isRetryable, func() error {
				return d.pool.QueryRow(ctx, d.t.sql(file), pgx.QueryExecModeExec, last).Scan(&n, &last)
			})
			if err != nil {
				return total, err
			}
			total += n
		}
	}
	// At worst, somebody who comes now overtakes those who are waiting.
	_, err = d.pool.Exec(ctx, "DELETE FROM "+d.t.queues, pgx.QueryExecModeExec)
	return total, err
}
