package schedule_test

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
	"github.com/fencelock/fencelock/pg"
	"github.com/fencelock/fencelock/schedule"
)

// A job that must not be lost runs each minute, and does every day that its table lacks. It stores
// the day in the transaction of the work, so each day applies exactly once. It needs the tables of
// pg.Migrate, and these:
//
//	CREATE TABLE accounts (id bigint PRIMARY KEY, fee bigint NOT NULL);
//	CREATE TABLE fees (account bigint NOT NULL, day date NOT NULL, amount bigint NOT NULL);
//	CREATE TABLE billed_days (day date PRIMARY KEY);
//
// Billing only adds rows, because a job that locks one account could overwrite an UPDATE of all
// balances; see docs/sql.md#bulk-updates. The price is that no balance includes the fees. Subtract
// their sum when you read it, or settle them under each account's lock.
//
// On MySQL, pass mysql.Isolation(sql.LevelReadCommitted), and give fees no foreign key. Otherwise
// the INSERT locks the accounts, and can deadlock with a transfer. On PostgreSQL, a foreign key
// does that if the transfer reads with FOR UPDATE, so use FOR NO KEY UPDATE there.
func ExampleEvery_catchUp() {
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

	b := billing{pool: pool, firstDay: time.Date(2027, time.January, 1, 0, 0, 0, 0, time.UTC)}
	_ = schedule.Every(ctx, locker, "billing", time.Minute, b.catchUp) // it logs its error
}

type billing struct {
	pool     *pgxpool.Pool
	firstDay time.Time
}

// catchUp bills each missing day up to that of slot, in UTC. One day must fit into one run.
func (b billing) catchUp(ctx context.Context, slot time.Time, token fencelock.Token) error {
	rows, _ := b.pool.Query(ctx, `
		SELECT $1::date + n AS day FROM generate_series(0, $2::date - $1::date) AS n
		EXCEPT SELECT day FROM billed_days
		ORDER BY day`, b.firstDay, slot)
	missing, err := pgx.CollectRows(rows, pgx.RowTo[time.Time]) // it has the error of Query, too
	if err != nil {
		return err
	}
	for _, day := range missing {
		// WithFence also ends the transaction of a paused replica, which would block the others.
		err = pg.WithFence(ctx, b.pool, "billing", token, func(tx pgx.Tx) error {
			return bill(ctx, tx, day)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func bill(ctx context.Context, tx pgx.Tx, day time.Time) error {
	stored, err := tx.Exec(ctx, `INSERT INTO billed_days VALUES ($1) ON CONFLICT DO NOTHING`, day)
	if err != nil || stored.RowsAffected() == 0 { // an earlier run may have committed late
		return err
	}
	_, err = tx.Exec(ctx, `INSERT INTO fees SELECT id, $1, fee FROM accounts`, day)
	return err
}
