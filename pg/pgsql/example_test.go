package pgsql_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib" // the driver "pgx"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/pg/pgsql"
)

// The holder of a lease pays an invoice in a fenced transaction. If every job on your data is one
// transaction, use WithTxLock instead.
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

// Every job on the stock is one transaction, so it needs neither a Locker nor a fence.
func ExampleWithTxLock() {
	ctx := context.Background()
	db, err := sql.Open("pgx", os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	if failure := pgsql.Migrate(ctx, db); failure != nil { // once, at the start
		log.Fatal(failure)
	}

	errSoldOut := errors.New("sold out")
	err = pgsql.WithTxLock(ctx, db, "stock/mug", func(tx *sql.Tx) error {
		var units int
		if failure := tx.QueryRowContext(ctx, "SELECT units FROM stock WHERE item = 'mug'").Scan(&units); failure != nil {
			return failure
		}
		if units == 0 {
			return errSoldOut
		}
		_, failure := tx.ExecContext(ctx, "UPDATE stock SET units = $1 WHERE item = 'mug'", units-1)
		return failure
	}, fencelock.Wait(5*time.Second))
	switch {
	case err == nil:
		fmt.Println("sold")
	case errors.Is(err, errSoldOut):
		fmt.Println("sold out")
	case errors.Is(err, fencelock.ErrHeld):
		fmt.Println("busy, please try again")
	case errors.Is(err, pgsql.ErrCommitUnknown):
		fmt.Println("not known yet: read the data before you try again")
	default:
		log.Print(err)
	}
}
