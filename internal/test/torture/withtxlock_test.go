package torture

import (
	"context"
	"database/sql"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/mysql"
	"github.com/fencelock/fencelock/pg"
)

// mixedPrefix begins the names on which WithTxLocks meets leases with WithFences.
const mixedPrefix = "mixed-"

// mixedIdle is the IdleTimeout on those names.
const mixedIdle = time.Second

// counterTx reads and writes counters in a transaction.
type counterTx struct {
	next  func(name string) (int64, error)
	write func(name string, n int64) error
}

// guards are the two calls that run a transaction on counters.
type guards struct {
	withTxLocks func(ctx context.Context, names []string, fn func(counterTx) error, opts ...fencelock.Option) error
	withFences  func(ctx context.Context, names []string, tokens []fencelock.Token, fn func(counterTx) error) error
}

func pgGuards(pool *pgxpool.Pool) guards {
	adapt := func(ctx context.Context, fn func(counterTx) error) func(pgx.Tx) error {
		return func(tx pgx.Tx) error {
			return fn(counterTx{
				next: func(name string) (n int64, err error) {
					err = tx.QueryRow(ctx, pgNext, name).Scan(&n)
					return n, err
				},
				write: func(name string, n int64) error {
					_, err := tx.Exec(ctx, pgWrite, name, n)
					return err
				},
			})
		}
	}
	idle := pg.IdleTimeout(mixedIdle)
	return guards{
		withTxLocks: func(ctx context.Context, names []string, fn func(counterTx) error, opts ...fencelock.Option) error {
			return pg.WithTxLocks(ctx, pool, names, adapt(ctx, fn), append(opts, idle)...)
		},
		withFences: func(ctx context.Context, names []string, tokens []fencelock.Token, fn func(counterTx) error) error {
			return pg.WithFences(ctx, pool, names, tokens, adapt(ctx, fn), idle)
		},
	}
}

func mysqlGuards(db *sql.DB) guards {
	adapt := func(ctx context.Context, fn func(counterTx) error) func(*sql.Tx) error {
		return func(tx *sql.Tx) error {
			return fn(counterTx{
				next: func(name string) (n int64, err error) {
					err = tx.QueryRowContext(ctx, mysqlNext, name).Scan(&n)
					return n, err
				},
				write: func(name string, n int64) error {
					_, err := tx.ExecContext(ctx, mysqlWrite, name, n, n)
					return err
				},
			})
		}
	}
	idle := mysql.IdleTimeout(mixedIdle)
	return guards{
		withTxLocks: func(ctx context.Context, names []string, fn func(counterTx) error, opts ...fencelock.Option) error {
			return mysql.WithTxLocks(ctx, db, names, adapt(ctx, fn), append(opts, idle)...)
		},
		withFences: func(ctx context.Context, names []string, tokens []fencelock.Token, fn func(counterTx) error) error {
			return mysql.WithFences(ctx, db, names, tokens, adapt(ctx, fn), idle)
		},
	}
}

// mixedIncrementer takes WithTxLocks or leases at random. Many of its jobs lock a second name, which
// sorts before or after that of their counter. Only a lease has a token.
func (w *worker) mixedIncrementer(l sqlLocker) incrementer {
	return func(ctx context.Context, name string, work func()) (n int64, token fencelock.Token, err error) {
		read := func(tx counterTx) (failure error) {
			n, failure = tx.next(name)
			return failure
		}
		write := func(tx counterTx) error { return tx.write(name, n) }
		names := []string{name}
		if second := mixedPrefix + w.anyName(); w.IntN(2) == 0 && second != name {
			names = append(names, second)
		}
		if w.IntN(2) == 0 {
			waits := [][]fencelock.Option{nil, {fencelock.Wait(0)}, {fencelock.Wait(w.TTL)}}
			err = l.withTxLocks(ctx, names, func(tx counterTx) error {
				if failure := read(tx); failure != nil {
					return failure
				}
				work()
				return write(tx)
			}, waits[w.IntN(len(waits))]...)
			return n, 0, err
		}

		if w.IntN(4) == 0 { // only three names or more make a batch
			for _, other := range currentNames() {
				names = append(names, mixedPrefix+other)
			}
		}
		slices.Sort(names)
		names = slices.Compact(names)
		var tokens []fencelock.Token
		committed := false
		finish := func() error {
			work()
			failure := l.withFences(ctx, names, tokens, write)
			committed = failure == nil
			return failure
		}
		late := w.IntN(4) == 0 // as if the leases had expired: only the fence stands before a lost update
		// Through the wrapper l, the names would go in turn.
		err = fencelock.WithLocks(ctx, l.locker, names, func(_ context.Context, held []fencelock.Token) error {
			tokens, token = held, held[slices.Index(names, name)]
			if failure := l.withFences(ctx, names, tokens, read); failure != nil || late {
				return failure
			}
			return finish()
		})
		if err == nil && late {
			err = finish()
		}
		if committed { // even if a lease was lost meanwhile
			return n, token, nil
		}
		return 0, 0, err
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
