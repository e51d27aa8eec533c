package pgsql_test

import (
	"context"
	"database/sql"
	"log"
	"os"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib" // the driver "pgx"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/pg/pgsql"
)

// The holder of a lease pays an invoice in a fenced transaction.
func Example() {
	ctx := context.Background()
	db, err := sql.Open("pgx", os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	if err = pgsql.Migrate(ctx, db); err != nil {
		log.Fatal(err)
	}
	locker, err := pgsql.NewLease(db)
	if err != nil {
		log.Fatal(err)
	}
	defer func() {
		closing, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		locker.Close(closing)
	}()

	const id = "2026-11"
	const name = "invoices/" + id
	err = fencelock.WithLock(ctx, locker, name, func(ctx context.Context, token fencelock.Token) error {
		return pgsql.WithFence(ctx, db, name, token, func(tx *sql.Tx) error {
			_, failure := tx.ExecContext(ctx, `UPDATE invoices SET paid = total WHERE id = $1`, id)
			return failure
		})
	})
	if err != nil {
		log.Print(err)
	}
}
