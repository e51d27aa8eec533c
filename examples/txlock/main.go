package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/pg"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

func main() {
	if err := run(context.Background()); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context) error {
	locker, pool, err := pg.Open(os.Getenv("DATABASE_URL")) // the Locker is for WithLock
	if err != nil {
		return err
	}
	defer pool.Close()
	defer locker.Close(context.Background())
	if err = pg.Migrate(ctx, pool); err != nil { // creates fencelock's tables
		return err
	}
	err = pg.WithTxLock(ctx, pool, "schema", func(tx pgx.Tx) error { // two CREATEs can collide
		_, err := tx.Exec(ctx, `CREATE TABLE IF NOT EXISTS coupons (customer bigint NOT NULL)`)
		return err
	})
	if err != nil {
		return err
	}
	return grantCoupon(ctx, pool, 7)
}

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
