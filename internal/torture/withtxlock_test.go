package torture

import (
	"context"
	"database/sql"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/mysql"
	"github.com/fencelock/fencelock/pg"
)

// mixedPrefix begins the names on which WithTxLock meets leases with WithFence.
const mixedPrefix = "mixed-"

// mixedIdle is the IdleTimeout on those names.
const mixedIdle = time.Second

// counterTx reads and writes one counter in a transaction.
type counterTx struct {
	next  func() (int64, error)
	write func(n int64) error
}

// guards are the two calls that run a transaction on the counter of a name.
type guards struct {
	withTxLock func(ctx context.Context, name string, fn func(counterTx) error, opts ...fencelock.Option) error
	withFence  func(ctx context.Context, name string, token fencelock.Token, fn func(counterTx) error) error
}

func pgGuards(pool *pgxpool.Pool) guards {
	adapt := func(ctx context.Context, name string, fn func(counterTx) error) func(pgx.Tx) error {
		return func(tx pgx.Tx) error {
			return fn(counterTx{
				next: func() (n int64, err error) {
					err = tx.QueryRow(ctx, pgNext, name).Scan(&n)
					return n, err
				},
				write: func(n int64) error {
					_, err := tx.Exec(ctx, pgWrite, name, n)
					return err
				},
			})
		}
	}
	idle := pg.IdleTimeout(mixedIdle)
	return guards{
		withTxLock: func(ctx context.Context, name string, fn func(counterTx) error, opts ...fencelock.Option) error {
			return pg.WithTxLock(ctx, pool, name, adapt(ctx, name, fn), append(opts, idle)...)
		},
		withFence: func(ctx context.Context, name string, token fencelock.Token, fn func(counterTx) error) error {
			return pg.WithFence(ctx, pool, name, token, adapt(ctx, name, fn), idle)
		},
	}
}

func mysqlGuards(db *sql.DB) guards {
	adapt := func(ctx context.Context, name string, fn func(counterTx) error) func(*sql.Tx) error {
		return func(tx *sql.Tx) error {
			return fn(counterTx{
				next: func() (n int64, err error) {
					err = tx.QueryRowContext(ctx, mysqlNext, name).Scan(&n)
					return n, err
				},
				write: func(n int64) error {
					_, err := tx.ExecContext(ctx, mysqlWrite, name, n, n)
					return err
				},
			})
		}
	}
	idle := mysql.IdleTimeout(mixedIdle)
	return guards{
		withTxLock: func(ctx context.Context, name string, fn func(counterTx) error, opts ...fencelock.Option) error {
			return mysql.WithTxLock(ctx, db, name, adapt(ctx, name, fn), append(opts, idle)...)
		},
		withFence: func(ctx context.Context, name string, token fencelock.Token, fn func(counterTx) error) error {
			return mysql.WithFence(ctx, db, name, token, adapt(ctx, name, fn), idle)
		},
	}
}

// mixedIncrementer takes WithTxLock or a lease at random. Only a lease has a token.
func (w *worker) mixedIncrementer(l sqlLocker) incrementer {
	return func(ctx context.Context, name string, work func()) (n int64, token fencelock.Token, err error) {
		read := func(tx counterTx) (failure error) {
			n, failure = tx.next()
			return failure
		}
		write := func(tx counterTx) error { return tx.write(n) }
		if w.IntN(2) == 0 {
			waits := [][]fencelock.Option{nil, {fencelock.Wait(0)}, {fencelock.Wait(w.TTL)}}
			err = l.withTxLock(ctx, name, func(tx counterTx) error {
				if failure := read(tx); failure != nil {
					return failure
				}
				work()
				return write(tx)
			}, waits[w.IntN(len(waits))]...)
			return n, 0, err
		}

		lock, err := l.Acquire(ctx, name)
		if err != nil {
			return 0, 0, err
		}
		defer lock.Release(ctx)
		if err = l.withFence(ctx, name, lock.Token(), read); err != nil {
			return 0, 0, err
		}
		if w.IntN(4) == 0 { // as if it had expired: only the fence stands before a lost update
			_ = lock.Release(ctx)
		}
		work()
		return n, lock.Token(), l.withFence(ctx, name, lock.Token(), write)
	}
}

// mixedCommits counts the commits on the mixed names. tried is false if the run had no such names.
func (h *history) mixedCommits() (withTxLock, withLease int, tried bool) {
	for _, o := range h.ops {
		if !strings.HasPrefix(o.Name, mixedPrefix) {
			continue
		}
		tried = true
		switch {
		case o.Result != ok:
		case o.Token == 0:
			withTxLock++
		default:
			withLease++
		}
	}
	return withTxLock, withLease, tried
}
