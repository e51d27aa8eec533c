package sql

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/pg"
)

type pgOrder struct {
	pool  *pgxpool.Pool
	id    int64
	token fencelock.Token
}

// Step 1: store the token, and commit. From now on, the row refuses all earlier holders.
func (v pgOrder) admit(ctx context.Context) error {
	return v.update(ctx, `UPDATE orders SET fence_token = $1 WHERE id = $2 AND fence_token <= $1`, v.token, v.id)
}

// Step 2: read from the primary.
func (v pgOrder) total(ctx context.Context) (total int64, err error) {
	err = v.pool.QueryRow(ctx, `SELECT total FROM orders WHERE id = $1`, v.id).Scan(&total)
	return total, err
}

// Step 3: write, if the row still has exactly this token.
func (v pgOrder) setTotal(ctx context.Context, total int64) error {
	return v.update(ctx, `UPDATE orders SET total = $1 WHERE id = $2 AND fence_token = $3`, total, v.id, v.token)
}

func (v pgOrder) update(ctx context.Context, statement string, args ...any) error {
	return pgx.BeginFunc(ctx, v.pool, func(tx pgx.Tx) error {
		r, err := tx.Exec(ctx, statement, args...)
		if err != nil || r.RowsAffected() > 0 {
			return err
		}
		return pg.StaleOrMissing(ctx, tx, fmt.Sprint("orders/", v.id), v.token, `SELECT fence_token FROM orders WHERE id = $1`, v.id)
	})
}

// setTitle is safe only if the title does not depend on an earlier read.
func (v pgOrder) setTitle(ctx context.Context, title string) error {
	return v.update(ctx, `UPDATE orders SET title = $1, fence_token = $2 WHERE id = $3 AND fence_token <= $2`,
		title, v.token, v.id)
}
