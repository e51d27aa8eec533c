package sql

import (
	"context"
	"database/sql"
	"errors"

	_ "github.com/go-sql-driver/mysql" // registers the driver

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/mysql"
)

const exampleDSN = "billing:secret@tcp(localhost:3306)/shop?autocommit=1&rejectReadOnly=true&timeout=5s"

func openMySQL(dsn string) (*sql.DB, *mysql.Locker, error) {
	db, err := sql.Open("mysql", dsn)
	if err != nil {
		return nil, nil, err
	}
	locker, err := mysql.NewLease(db)
	if err != nil {
		return nil, nil, errors.Join(err, db.Close())
	}
	return db, locker, nil
}

// payInvoiceMySQL and addToInvoiceMySQL show two ways. Use only one of them for the same data.
func payInvoiceMySQL(ctx context.Context, db *sql.DB, locker *mysql.Locker, id string) error {
	name := "invoices/" + id // of the lock and of the fence
	return fencelock.WithLock(ctx, locker, name, func(ctx context.Context, token fencelock.Token) error {
		return mysql.WithFence(ctx, db, name, token, func(tx *sql.Tx) error {
			_, err := tx.ExecContext(ctx, `UPDATE invoices SET paid = total WHERE id = ?`, id)
			return err
		})
	})
}

func addToInvoiceMySQL(ctx context.Context, db *sql.DB, id string, amount int64) error {
	return mysql.WithTxLock(ctx, db, "invoices/"+id, func(tx *sql.Tx) error {
		var total int64
		if err := tx.QueryRowContext(ctx, `SELECT total FROM invoices WHERE id = ?`, id).Scan(&total); err != nil {
			return err
		}
		_, err := tx.ExecContext(ctx, `UPDATE invoices SET total = ? WHERE id = ?`, total+amount, id)
		return err
	})
}
