package main

import (
	"context"
	"database/sql"
	"log"
	"os"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/mysql"
	"github.com/fencelock/fencelock/mysql/mysqldsn"
)

func main() {
	if err := run(context.Background()); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context) error {
	locker, db, err := mysqldsn.Open(os.Getenv("MYSQL_DSN"))
	if err != nil {
		return err
	}
	defer db.Close()
	defer locker.Close(context.Background())
	if err = mysql.Migrate(ctx, db); err != nil { // creates fencelock's tables
		return err
	}

	const name = "invoices/17" // of the lock and of the fence
	job := func(ctx context.Context, token fencelock.Token) error {
		ctx, cancel := context.WithTimeout(ctx, time.Minute) // a hung job would keep the lock
		defer cancel()
		var total int64
		err := mysql.WithFence(ctx, db, name, token, func(tx *sql.Tx) error {
			const read = `SELECT total FROM invoices WHERE id = 17`
			return tx.QueryRowContext(ctx, read).Scan(&total)
		})
		if err != nil {
			return err
		}
		time.Sleep(time.Second) // a slow step, such as a call to another service
		return mysql.WithFence(ctx, db, name, token, func(tx *sql.Tx) error {
			const write = `UPDATE invoices SET total = ? WHERE id = 17`
			_, err := tx.ExecContext(ctx, write, total+10)
			return err
		})
	}
	return fencelock.WithLock(ctx, locker, name, job, fencelock.Wait(5*time.Second))
}
