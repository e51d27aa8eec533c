package main

import (
	"context"
	"database/sql"
	"errors"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// The benchmark's peers run the example's four statements for one request, without fencelock. The
// first statement also locks the row of the sale, so their lock costs no round trip.

func rowLockOnPostgres(pool *pgxpool.Pool) seller {
	return func(ctx context.Context, customer int64) answer {
		var stock, sold, number int64
		err := pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
			const lock = `SELECT stock, sold FROM sales WHERE id = $1 FOR UPDATE`
			if err := tx.QueryRow(ctx, lock, theSale).Scan(&stock, &sold); err != nil {
				return err
			}
			const read = `SELECT number FROM coupons WHERE sale = $1 AND customer = $2`
			err := tx.QueryRow(ctx, read, theSale, customer).Scan(&number)
			if !errors.Is(err, pgx.ErrNoRows) {
				return err
			}
			if sold >= stock {
				return nil
			}
			number = sold + 1
			var writes pgx.Batch
			writes.Queue(`INSERT INTO coupons VALUES ($1, $2, $3)`, theSale, customer, number)
			writes.Queue(`UPDATE sales SET sold = sold + 1 WHERE id = $1`, theSale)
			return tx.SendBatch(ctx, &writes).Close()
		})
		return answer{number, err}
	}
}

func rowLockOnMySQL(db *sql.DB) seller {
	return func(ctx context.Context, customer int64) answer {
		tx, err := db.BeginTx(ctx, nil)
		if err != nil {
			return answer{err: err}
		}
		defer tx.Rollback()
		number, err := sellOneOnMySQL(ctx, tx, customer)
		if err != nil {
			return answer{err: err}
		}
		return answer{number, tx.Commit()}
	}
}

func sellOneOnMySQL(ctx context.Context, tx *sql.Tx, customer int64) (int64, error) {
	var stock, sold, number int64
	const lock = `SELECT stock, sold FROM sales WHERE id = ? FOR UPDATE`
	if err := tx.QueryRowContext(ctx, lock, theSale).Scan(&stock, &sold); err != nil {
		return 0, err
	}
	const read = `SELECT number FROM coupons WHERE sale = ? AND customer = ?`
	err := tx.QueryRowContext(ctx, read, theSale, customer).Scan(&number)
	if !errors.Is(err, sql.ErrNoRows) {
		return number, err
	}
	if sold >= stock {
		return 0, nil
	}
	const write = `INSERT INTO coupons VALUES (?, ?, ?)`
	if _, err = tx.ExecContext(ctx, write, theSale, customer, sold+1); err != nil {
		return 0, err
	}
	_, err = tx.ExecContext(ctx, `UPDATE sales SET sold = sold + 1 WHERE id = ?`, theSale)
	return sold + 1, err
}
