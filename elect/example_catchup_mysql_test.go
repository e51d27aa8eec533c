package elect_test

import (
	"context"
	"database/sql"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/elect"
	"github.com/fencelock/fencelock/mysql"
	"github.com/fencelock/fencelock/mysql/mysqldsn"
)

// Billing must apply exactly once a day, even if all replicas were down. So each step does the day
// after the last one in a table, and stores it in the transaction of the work. A day that keeps
// failing holds up the later ones. It needs the tables of mysql.Migrate, and these:
//
//	CREATE TABLE accounts (id bigint PRIMARY KEY, opened date NOT NULL, fee bigint NOT NULL);
//	CREATE TABLE fees (account bigint NOT NULL, day date NOT NULL, amount bigint NOT NULL);
//	CREATE TABLE billed_days (day date PRIMARY KEY);
//	INSERT INTO billed_days VALUES (UTC_DATE() - INTERVAL 1 DAY); -- billing begins today
//
// A day that is billed late sees the data of today. So it leaves out the accounts that are newer,
// and a fee that can change needs a date, too.
//
// Billing only adds rows, because a job that locks one account could overwrite an UPDATE of all
// balances; see docs/sql.md#bulk-updates. The price is that no balance includes the fees. Subtract
// their sum when you read it, or settle them under each account's lock.
//
// Give fees no foreign key, because that would lock each account, and can deadlock with a transfer.
func ExampleElection_Repeat_catchUpOnMySQL() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	locker, db, err := mysqldsn.Open(os.Getenv("MYSQL_DSN"))
	if err != nil {
		log.Print(err)
		return
	}
	defer db.Close()
	defer func() {
		closing, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		_ = locker.Close(closing) // what it cannot clean up expires
	}()

	// One step bills one day, which may take an hour. Repeat logs its error.
	timing := elect.Timing{Interval: time.Minute, Timeout: time.Hour}
	_ = elect.New(locker, "billing").Repeat(ctx, timing, mysqlBilling{db}.billNextDay)
}

type mysqlBilling struct{ db *sql.DB }

func (b mysqlBilling) billNextDay(ctx context.Context, token fencelock.Token) error {
	var day string // as text, it does not depend on the DSN's parseTime and loc
	var due bool
	err := mysql.WithFence(ctx, b.db, "billing", token, func(tx *sql.Tx) error {
		// The database's clock counts, and no replica's. To wait until the day is over, use <.
		const next = `SELECT CAST(day AS char), day <= UTC_DATE()
			FROM (SELECT max(day) + INTERVAL 1 DAY AS day FROM billed_days) AS following_day`
		return tx.QueryRowContext(ctx, next).Scan(&day, &due)
	})
	if err != nil || !due {
		return err
	}

	// Slow work goes here, such as a call to a service with the day as its idempotency key.

	return mysql.WithFence(ctx, b.db, "billing", token, func(tx *sql.Tx) error {
		if _, err := tx.ExecContext(ctx, `INSERT INTO billed_days VALUES (?)`, day); err != nil {
			return err
		}
		const charge = `INSERT INTO fees SELECT id, ?, fee FROM accounts WHERE opened <= ?`
		_, err := tx.ExecContext(ctx, charge, day, day)
		return err
	}, mysql.Isolation(sql.LevelReadCommitted)) // otherwise the INSERT locks all accounts
}
