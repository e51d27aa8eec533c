package torture

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/mysql"
	"github.com/fencelock/fencelock/pg"
)

// A TxLock has no holder that could be late, so the register cannot check it. It protects counters in
// its own database instead.
const countersTable = "CREATE TABLE counters (name VARCHAR(40) PRIMARY KEY, n BIGINT NOT NULL)"

const (
	pgNext     = "SELECT COALESCE(MAX(n), 0) + 1 FROM counters WHERE name = $1"
	pgWrite    = "INSERT INTO counters VALUES ($1, $2) ON CONFLICT (name) DO UPDATE SET n = $2"
	mysqlNext  = "SELECT COALESCE(MAX(n), 0) + 1 FROM counters WHERE name = ?"
	mysqlWrite = "INSERT INTO counters VALUES (?, ?) ON DUPLICATE KEY UPDATE n = ?"
)

// incrementer reads a counter under a TxLock, calls work, and commits the next number.
type incrementer func(ctx context.Context, name string, work func()) (n int64, token fencelock.Token, err error)

func pgIncrementer(pool *pgxpool.Pool) incrementer {
	return func(ctx context.Context, name string, work func()) (n int64, token fencelock.Token, err error) {
		err = pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
			// The proxy may never tell the server that a connection has ended.
			if _, setErr := tx.Exec(ctx, "SET LOCAL idle_in_transaction_session_timeout = '2s'"); setErr != nil {
				return setErr
			}
			version, txErr := pg.TxLock(ctx, tx, name)
			if txErr == nil {
				token = fencelock.Token(version)
				txErr = tx.QueryRow(ctx, pgNext, name).Scan(&n)
			}
			if txErr == nil {
				work()
				_, txErr = tx.Exec(ctx, pgWrite, name, n)
			}
			return txErr
		})
		return n, token, err
	}
}

func mysqlIncrementer(db *sql.DB) incrementer {
	return func(ctx context.Context, name string, work func()) (n int64, token fencelock.Token, err error) {
		tx, err := db.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelReadCommitted})
		if err != nil {
			return 0, 0, err
		}
		defer func() { _ = tx.Rollback() }()
		version, err := mysql.TxLock(ctx, tx, name, mysql.Isolation(sql.LevelReadCommitted))
		if err == nil {
			err = tx.QueryRowContext(ctx, mysqlNext, name).Scan(&n)
		}
		if err == nil {
			work()
			_, err = tx.ExecContext(ctx, mysqlWrite, name, n, n)
		}
		if err == nil {
			err = tx.Commit()
		}
		return n, fencelock.Token(version), err
	}
}

// transact is one transaction. Its names are not those of the locks, because a lease cannot be
// renewed while a TxLock has its name.
func (w *worker) transact(ctx context.Context, namePrefix string, add incrementer) {
	ctx, cancel := context.WithTimeout(ctx, 3*w.TTL)
	defer cancel()
	e := w.log.begin(event{Kind: increment, Name: namePrefix + w.anyName()})
	var err error
	e.Count, e.Token, err = add(ctx, e.Name, func() { w.pause(ctx, 5*time.Millisecond) })
	if err != nil {
		w.log.end(e, failed, err)
		w.pause(ctx, 100*time.Millisecond)
		return
	}
	w.log.end(e, ok, nil)
	w.pause(ctx, 10*time.Millisecond)
}

// increments: no two transactions have committed the same number, and a greater number has a greater
// token.
func (h *history) increments(name string) (ps []problem) {
	var committed []*operation
	for _, o := range h.ops {
		if o.Kind == increment && o.Name == name && o.Result == ok {
			committed = append(committed, o)
		}
	}
	slices.SortFunc(committed, func(a, b *operation) int { return cmp.Compare(a.Count, b.Count) })
	var last event
	for _, o := range committed {
		what := fmt.Sprintf("%s: worker %d wrote %d with token %d, and worker %d wrote %d with token %d",
			name, last.Worker, last.Count, last.Token, o.Worker, o.Count, o.Token)
		if o.Count == last.Count {
			ps = append(ps, problem{"no update is lost", what})
		} else if o.Token != 0 && o.Token <= last.Token { // WithTxLock gives none
			ps = append(ps, problem{"tokens rise", what})
		}
		last = o.event
	}
	return ps
}
