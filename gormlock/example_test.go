package gormlock_test

import (
	"context"
	"log"
	"os"
	"time"

	"github.com/jackc/pgx/v5/stdlib"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/gormlock"
	"github.com/fencelock/fencelock/pg"
)

// On MySQL, call mysqldsn.Open, and pass its *sql.DB to GORM's driver.
func Example() {
	ctx := context.Background()
	locker, pool, err := pg.Open(os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	defer pool.Close()
	defer func() {
		closing, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		_ = locker.Close(closing) // what it cannot clean up expires
	}()
	conn := stdlib.OpenDB(*pool.Config().ConnConfig) // pool itself opens no connection
	defer conn.Close()
	conn.SetMaxOpenConns(8) // to size it, see docs/reference.md#the-size-of-your-pool
	conn.SetMaxIdleConns(8)
	// Without QueryFields, a prepared SELECT * fails once when the next release adds a column.
	// With it, a model with a computed field needs Select or Omit in each query.
	db, err := gorm.Open(postgres.New(postgres.Config{Conn: conn}), &gorm.Config{QueryFields: true})
	if err != nil {
		log.Fatal(err)
	}
	if err = gormlock.Migrate(ctx, db); err != nil {
		log.Fatal(err)
	}

	type Invoice struct{ ID, Total int64 }
	migrate := func(ctx context.Context, _ fencelock.Token) error {
		ctx, cancel := context.WithTimeout(ctx, time.Minute) // a hung job would keep the lock
		defer cancel()
		return db.WithContext(ctx).AutoMigrate(&Invoice{})
	}
	if err = fencelock.WithLock(ctx, locker, "migrate", migrate); err != nil {
		log.Print(err)
		return
	}

	save := func(ctx context.Context, token fencelock.Token) error {
		ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
		defer cancel()
		return gormlock.WithFence(ctx, db, "invoices/42", token, func(tx *gorm.DB) error {
			return tx.Save(&Invoice{ID: 42, Total: 100}).Error
		})
	}
	if err = fencelock.WithLock(ctx, locker, "invoices/42", save); err != nil {
		log.Print(err)
	}
}
