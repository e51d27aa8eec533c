package sql

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/pg"
)

var errSoldOut = errors.New("sold out")

// placeOrder sells one piece, and records its e-mail in the same transaction. So there is no order
// without an e-mail, and no e-mail without an order. After any error but errSoldOut, call it again
// with the same arguments. It needs the outbox of [deliver], and these tables:
//
//	CREATE TABLE articles (id bigint PRIMARY KEY, stock bigint NOT NULL)
//	CREATE TABLE sales (id text PRIMARY KEY, article bigint NOT NULL)
//
// The new row of the outbox needs no lock of its own, because no relay sees it before the commit.
func placeOrder(ctx context.Context, pool *pgxpool.Pool, order string, article int64) error {
	if order == "" { // all such requests would count as one
		return errors.New("the order has no id")
	}
	return pg.WithTxLock(ctx, pool, fmt.Sprint("articles/", article), func(tx pgx.Tx) error {
		var stock int64
		var done bool
		const read = `SELECT stock, EXISTS (SELECT FROM sales WHERE id = $2) FROM articles WHERE id = $1`
		if err := tx.QueryRow(ctx, read, article, order).Scan(&stock, &done); err != nil || done {
			return err
		}
		if stock < 1 {
			return errSoldOut
		}
		var writes pgx.Batch
		writes.Queue(`UPDATE articles SET stock = $2 WHERE id = $1`, article, stock-1)
		writes.Queue(`INSERT INTO sales (id, article) VALUES ($1, $2)`, order, article)
		writes.Queue(`INSERT INTO outbox (id, body) VALUES ($1, $2)`, "orders/"+order, "Thank you for your order.")
		return tx.SendBatch(ctx, &writes).Close()
	})
}

// relay works through the outbox. With this index, it does not read the rows that are sent:
//
//	CREATE INDEX ON outbox (id) WHERE NOT sent
type relay struct {
	pool    *pgxpool.Pool
	locker  fencelock.Locker
	send    sender
	timeout time.Duration // for each message
}

type message struct{ ID, Body string }

// run delivers the unsent messages one by one, in no particular order, and returns the errors of
// those that have failed. Let any number of replicas call it every few seconds, and log its error.
// A message that fails stays for the next call. Each one that hangs costs every call the timeout.
//
// To give a message up, set its column sent. Delete a row only long after that, because a call that
// has already listed the row would create it again, and send it.
func (r relay) run(ctx context.Context) error {
	// The query needs no lock, because deliver looks at each row again. It has no LIMIT, which
	// messages that always fail could fill. In one order, all replicas would wait for each other.
	rows, _ := r.pool.Query(ctx, `SELECT id, body FROM outbox WHERE NOT sent ORDER BY random()`)
	unsent, err := pgx.CollectRows(rows, pgx.RowToStructByPos[message]) // also returns the error of Query
	if err != nil {
		return err
	}
	var failures []error
	for _, m := range unsent {
		if err := r.deliver(ctx, m); err != nil {
			failures = append(failures, fmt.Errorf("message %s: %w", m.ID, err))
		}
		if ctx.Err() != nil {
			break
		}
	}
	return errors.Join(append(failures, ctx.Err())...)
}

// deliver keeps a message that hangs or causes a panic from stopping the others.
func (r relay) deliver(ctx context.Context, m message) (err error) {
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("panic: %v", cause)
		}
	}()
	ctx, cancel := context.WithTimeout(ctx, r.timeout)
	defer cancel()
	return deliver(ctx, r.pool, r.locker, m.ID, m.Body, r.send)
}
