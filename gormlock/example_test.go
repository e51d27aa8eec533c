package gormlock_test

import (
	"context"
	"database/sql"
	"log"
	"os"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/gormlock"
	"github.com/fencelock/fencelock/pg/pgsql"
	"github.com/fencelock/fencelock/sqldial"
)

// One connector serves GORM and the Locker. On MySQL, take it from the driver's NewConnector, as
// docs/mysql.md does, and call mysql.OpenLease.
func Example() {
	ctx := context.Background()
	config, err := pgx.ParseConfig(os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	config.DialFunc, config.ConnectTimeout = sqldial.Dialer{}.DialContext, 8*time.Second
	connector := stdlib.GetConnector(*config)
	pool := sql.OpenDB(connector)
	defer pool.Close()
	pool.SetMaxOpenConns(8) // to size it, see docs/reference.md#the-size-of-your-pool
	pool.SetMaxIdleConns(8)
	// Without QueryFields, a prepared SELECT * fails once when the next release adds a column.
	db, err := gorm.Open(postgres.New(postgres.Config{Conn: pool}), &gorm.Config{QueryFields: true})
	if err != nil {
		log.Fatal(err)
	}
	if err = gormlock.Migrate(ctx, db); err != nil {
		log.Fatal(err)
	}
	locker, err := pgsql.OpenLease(connector, fencelock.TTL(45*time.Second))
	if err != nil {
		log.Fatal(err)
	}
	defer func() {
		closing, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		_ = locker.Close(closing) // what it cannot clean up expires
	}()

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
