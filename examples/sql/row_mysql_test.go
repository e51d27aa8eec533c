package sql

import (
	"context"
	"database/sql"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// An old snapshot stands in for a replica that lags. Only a locking read gets past either.
func TestATokenInTheRowReadsTheNewestTotalOnMySQL(t *testing.T) {
	t.Parallel()
	server := testserver.SharedMySQL(t).NewDatabase(t)
	server.Exec(orders)
	server.Exec("INSERT INTO orders (id, total) VALUES (1, 100)")
	db, err := sql.Open("mysql", server.DSN())
	require.NoError(t, err)
	defer db.Close()
	db.SetMaxOpenConns(1)
	_, err = db.ExecContext(t.Context(), "START TRANSACTION WITH CONSISTENT SNAPSHOT")
	require.NoError(t, err)
	server.Exec("UPDATE orders SET total = 101")

	total, err := mysqlOrder{db, 1, 33}.total(t.Context())
	require.NoError(t, err)
	require.EqualValues(t, 101, total)
}

func TestATokenInTheRowSurvivesEveryPauseOnMySQL(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	increment := func(ctx context.Context, db *sql.DB, locker fencelock.Locker) error {
		return fencelock.WithLock(ctx, locker, "orders/1", func(ctx context.Context, token fencelock.Token) error {
			row := mysqlOrder{db, 1, token}
			if err := row.admit(ctx); err != nil {
				return err
			}
			total, err := row.total(ctx)
			if err != nil {
				return err
			}
			return row.setTotal(ctx, total+1)
		})
	}
	const oneOrder = "DELETE FROM orders; INSERT INTO orders (id, total) VALUES (1, 100)"
	d := mySQLWith(t, orders)
	d.run(t, oneOrder, "SELECT total FROM orders", d.onDB(increment))
}
