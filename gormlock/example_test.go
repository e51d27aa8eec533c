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

// One connector serves GORM and the Locker. On MySQL, take it from the driver's NewConnector, and
// call mysql.OpenLease.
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
	db, err := gorm.Open(postgres.New(postgres.Config{Conn: pool}))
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
	defer locker.Close(ctx)

	type Invoice struct{ ID, Total int64 }
	migrate := func(ctx context.Context, token fencelock.Token) error {
		ctx, cancel := context.WithTimeout(ctx, time.Minute) // a hung job would keep the lock
		defer cancel()
		return gormlock.WithFence(ctx, db, "migrate", token, func(tx *gorm.DB) error {
			return tx.AutoMigrate(&Invoice{}) // not on MySQL, where DDL ends the transaction
		})
	}
	if err = fencelock.WithLock(ctx, locker, "migrate", migrate); err != nil {
		log.Print(err)
	}
}
