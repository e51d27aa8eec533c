package main

import (
	"context"
	"database/sql"

	"github.com/fencelock/fencelock/pg/pgsql"
)

// pgsqlTxLocksShop is txLocksShop through database/sql.
type pgsqlTxLocksShop struct{ *sql.DB }

func openPgsqlTxLocksShop(addrs []string) (shop, error) {
	db, err := openPgsql(addrs)
	if err != nil {
		return nil, err
	}
	return pgsqlTxLocksShop{db}, pgsql.Migrate(context.Background(), db)
}

func (s pgsqlTxLocksShop) Sell(ctx context.Context, c cart) error {
	return pgsql.WithTxLocks(ctx, s.DB, c.names, func(tx *sql.Tx) error {
		sold, err := scanSold(ctx, tx, c)
		if err != nil {
			return err
		}
		_, err = tx.ExecContext(ctx, writeStock, c.ids, sold)
		return err
	})
}

func scanSold(ctx context.Context, tx *sql.Tx, c cart) (sold []int, err error) {
	rows, err := tx.QueryContext(ctx, readStock, c.ids)
	if err != nil {
		return nil, err
	}
	defer rows.Close() //nolint:errcheck // Err reports it
	for rows.Next() {
		var n int
		if err = rows.Scan(&n); err != nil {
			return nil, err
		}
		sold = append(sold, n)
	}
	return sold, rows.Err()
}
