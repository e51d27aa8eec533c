package elect_test

import (
	"context"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/elect"
	"github.com/fencelock/fencelock/pg"
)

// Billing must apply exactly once a day, even if all replicas were down. So each step does the day
// after the last one in a table, and stores it in the transaction of the work. A day that keeps
// failing holds up the later ones. It needs the tables of pg.Migrate, and these:
//
//	CREATE TABLE accounts (id bigint PRIMARY KEY, opened date NOT NULL, fee bigint NOT NULL);
//	CREATE TABLE fees (account bigint NOT NULL, day date NOT NULL, amount bigint NOT NULL);
//	CREATE TABLE billed_days (day date PRIMARY KEY);
//	INSERT INTO billed_days VALUES ((now() AT TIME ZONE 'UTC')::date - 1); -- billing begins today
//
// A day that is billed late sees the data of today. So it leaves out the accounts that are newer,
// and a fee that can change needs a date, too.
//
// Billing only adds rows, because a job that locks one account could overwrite an UPDATE of all
// balances; see docs/sql.md#bulk-updates. The price is that no balance includes the fees. Subtract
// their sum when you read it, or settle them under each account's lock.
//
// If fees has a foreign key, let other jobs lock an account with FOR NO KEY UPDATE. With
// FOR UPDATE, a transfer can deadlock with the billing.
func ExampleElection_Repeat_catchUp() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	locker, pool, err := pg.Open(os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Print(err)
		return
	}
	defer pool.Close()
	defer func() {
		closing, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		_ = locker.Close(closing) // what it cannot clean up expires
	}()

	// One step bills one day, which may take an hour. Repeat logs its error.
	timing := elect.Timing{Interval: time.Minute, Timeout: time.Hour}
	_ = elect.New(locker, "billing").Repeat(ctx, timing, billing{pool}.billNextDay)
}

type billing struct{ pool *pgxpool.Pool }

func (b billing) billNextDay(ctx context.Context, token fencelock.Token) error {
	var last, today time.Time
	err := pg.WithFence(ctx, b.pool, "billing", token, func(tx pgx.Tx) error {
		// The database's clock counts, and no replica's. For local days, name another zone.
		const days = `SELECT max(day), (now() AT TIME ZONE 'UTC')::date FROM billed_days`
		return tx.QueryRow(ctx, days).Scan(&last, &today)
	})
	day := last.AddDate(0, 0, 1)
	if err != nil || day.After(today) { // to wait until the day is over, use !day.Before(today)
		return err
	}

	// Slow work goes here, such as a call to a service with the day as its idempotency key.

	return pg.WithFence(ctx, b.pool, "billing", token, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, `INSERT INTO billed_days VALUES ($1)`, day); err != nil {
			return err
		}
		const charge = `INSERT INTO fees SELECT id, $1, fee FROM accounts WHERE opened <= $1`
		_, err := tx.Exec(ctx, charge, day)
		return err
	})
}
