package sql

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/pg"
)

// addItemOnce adds an item to a cart once for each request. After any error, you can call it again
// with the same request. It needs this table, whose rows must outlast every retry:
//
//	CREATE TABLE requests (cart bigint, id text, PRIMARY KEY (cart, id))
func addItemOnce(
	ctx context.Context, pool *pgxpool.Pool, locker fencelock.Locker, request string, cart int64, askPrice priceService,
) error {
	name := fmt.Sprint("carts/", cart)
	return fencelock.WithLock(ctx, locker, name, func(ctx context.Context, token fencelock.Token) error {
		ctx, cancel := context.WithTimeout(ctx, time.Minute) // a hung job would keep the lock
		defer cancel()

		var total int64
		var done bool
		err := pg.WithFence(ctx, pool, name, token, func(tx pgx.Tx) error { // waits for a COMMIT that is on its way
			const read = `SELECT total, EXISTS (SELECT FROM requests WHERE cart = $1 AND id = $2) FROM carts WHERE id = $1`
			return tx.QueryRow(ctx, read, cart, request).Scan(&total, &done)
		})
		if err != nil || done {
			return err
		}
		price, err := askPrice(ctx, total)
		if err != nil {
			return err
		}
		return pg.WithFence(ctx, pool, name, token, func(tx pgx.Tx) error {
			if _, err := tx.Exec(ctx, `INSERT INTO requests (cart, id) VALUES ($1, $2)`, cart, request); err != nil {
				return err
			}
			_, err := tx.Exec(ctx, `UPDATE carts SET total = $2 WHERE id = $1`, cart, total+price)
			return err
		})
	})
}
