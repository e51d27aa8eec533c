// Package sql contains the code of the page docs/sql.md. Tests run it, and compare it with the page.
package sql

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/pg"
)

func newPostgresLocker(ctx context.Context, pool *pgxpool.Pool) (*pg.Locker, error) {
	if err := pg.Migrate(ctx, pool); err != nil {
		return nil, err
	}
	return pg.NewLease(pool)
}

// payInvoice and addToInvoice show two ways. Use only one of them for the same data.
func payInvoice(ctx context.Context, pool *pgxpool.Pool, locker *pg.Locker, id string) error {
	name := "invoices/" + id // of the lock and of the fence
	return fencelock.WithLock(ctx, locker, name, func(ctx context.Context, token fencelock.Token) error {
		return pg.WithFence(ctx, pool, name, token, func(tx pgx.Tx) error {
			_, err := tx.Exec(ctx, `UPDATE invoices SET paid = total WHERE id = $1`, id)
			return err
		})
	})
}

func findTotal(ctx context.Context, pool *pgxpool.Pool, id string, token fencelock.Token) (total *int64, err error) {
	err = pg.WithFence(ctx, pool, "invoices/"+id, token, func(tx pgx.Tx) error {
		failure := tx.QueryRow(ctx, `SELECT total FROM invoices WHERE id = $1`, id).Scan(&total)
		if errors.Is(failure, pgx.ErrNoRows) {
			return nil // commit the admission; total stays nil
		}
		return failure
	})
	return total, err
}

func deleteInvoice(ctx context.Context, pool *pgxpool.Pool, id string, token fencelock.Token) error {
	return pg.WithFence(ctx, pool, "invoices/"+id, token, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, `DELETE FROM invoices WHERE id = $1`, id); err != nil {
			return err
		}
		_, err := tx.Exec(ctx, `DELETE FROM fencelock_fences WHERE key = sha256($1)`, []byte("fencelock/invoices/"+id))
		return err
	})
}

func addToInvoice(ctx context.Context, pool *pgxpool.Pool, id string, amount int64) error {
	return pg.WithTxLock(ctx, pool, "invoices/"+id, func(tx pgx.Tx) error {
		var total int64
		if err := tx.QueryRow(ctx, `SELECT total FROM invoices WHERE id = $1`, id).Scan(&total); err != nil {
			return err
		}
		_, err := tx.Exec(ctx, `UPDATE invoices SET total = $2 WHERE id = $1`, id, total+amount)
		return err
	})
}
