package sql

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/pg"
)

type priceService func(ctx context.Context, total int64) (price int64, err error)

func addItem(ctx context.Context, pool *pgxpool.Pool, locker fencelock.Locker, cart int64, askPrice priceService) error {
	name := fmt.Sprint("carts/", cart) // of the lock and of the fence
	return fencelock.WithLock(ctx, locker, name, func(ctx context.Context, token fencelock.Token) error {
		var total int64
		err := pg.WithFence(ctx, pool, name, token, func(tx pgx.Tx) error { // its commit shuts out all earlier holders
			return tx.QueryRow(ctx, `SELECT total FROM carts WHERE id = $1`, cart).Scan(&total) // the row must exist
		})
		if err != nil {
			return err
		}
		price, err := askPrice(ctx, total) // may be slow, because no transaction is open
		if err != nil {
			return err
		}
		return pg.WithFence(ctx, pool, name, token, func(tx pgx.Tx) error { // refused after a later holder's read
			_, err := tx.Exec(ctx, `UPDATE carts SET total = $2 WHERE id = $1`, cart, total+price)
			return err
		})
	})
}
