package sql

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/pg"
)

func grantCoupon(ctx context.Context, pool *pgxpool.Pool, customer int64) error {
	// Inside the function, use only tx.
	return pg.WithTxLock(ctx, pool, fmt.Sprint("coupons/", customer), func(tx pgx.Tx) error {
		var n int
		row := tx.QueryRow(ctx, `SELECT count(*) FROM coupons WHERE customer = $1`, customer)
		if err := row.Scan(&n); err != nil {
			return err
		}
		if n >= 3 {
			return errors.New("no coupon is left for this customer")
		}
		_, err := tx.Exec(ctx, `INSERT INTO coupons (customer) VALUES ($1)`, customer)
		return err // nil commits
	}, fencelock.Wait(5*time.Second))
}
