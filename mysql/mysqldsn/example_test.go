package mysqldsn_test

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/mysql"
	"github.com/fencelock/fencelock/mysql/mysqldsn"
)

// The Locker's TTL lets the lock of a long job or a leader survive a failover. A request passes a
// shorter one, so that a crash blocks its name only briefly.
func ExampleOpen() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	locker, db, err := mysqldsn.Open(os.Getenv("MYSQL_DSN"))
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	defer locker.Close(context.Background())
	if err = mysql.Migrate(ctx, db); err != nil {
		log.Fatal(err)
	}

	err = fencelock.WithLock(ctx, locker, "invoices/17",
		func(_ context.Context, token fencelock.Token) error {
			fmt.Println("working with token", token)
			return nil
		}, fencelock.Wait(5*time.Second), fencelock.TTL(10*time.Second))
	if err != nil {
		log.Print(err)
	}
}
