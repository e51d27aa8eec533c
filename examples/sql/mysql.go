package sql

import (
	"context"
	"database/sql"
	"errors"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/mysql"
)

func payInvoiceMySQL(ctx context.Context, db *sql.DB, locker *mysql.Locker, id string) error {
	return fencelock.WithLock(ctx, locker, id, func(ctx context.Context, token fencelock.Token) error {
		return mysql.WithFence(ctx, db, id, token, func(tx *sql.Tx) error {
			_, err := tx.ExecContext(ctx, `UPDATE invoices SET paid = total WHERE id = ?`, id)
			return err
		})
	})
}

func setTitle(ctx context.Context, tx *sql.Tx, id, title string, token fencelock.Token) error {
	r, err := tx.ExecContext(ctx, `UPDATE invoices SET title = ?, fence_token = ? WHERE id = ? AND fence_token <= ?`,
		title, int64(token), id, int64(token))
	if err != nil {
		return err
	}
	if n, failure := r.RowsAffected(); failure != nil || n > 0 {
		return failure
	}
	const query = `SELECT fence_token FROM invoices WHERE id = ? FOR UPDATE`
	var have int64
	if tx.QueryRowContext(ctx, query, id).Scan(&have) == nil && have == int64(token) {
		return nil // the row already had this title and this token
	}
	return mysql.StaleOrMissing(ctx, tx, id, token, query, id)
}

func addToInvoiceMySQL(ctx context.Context, db *sql.DB, id string, amount int64) (err error) {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, end(tx, err)) }()
	version, err := mysql.TxLock(ctx, tx, id) // the first statement of the transaction
	if err != nil {
		return err
	}
	var total int64
	if err := tx.QueryRowContext(ctx, `SELECT total FROM invoices WHERE id = ?`, id).Scan(&total); err != nil {
		return err
	}
	_, err = tx.ExecContext(ctx, `UPDATE invoices SET total = ?, version = ? WHERE id = ?`, total+amount, int64(version), id)
	return err
}

func end(tx *sql.Tx, err error) error {
	if err != nil {
		return tx.Rollback()
	}
	return tx.Commit()
}
