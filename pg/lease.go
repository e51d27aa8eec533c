package pg

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/option"
	"github.com/fencelock/fencelock/internal/sqlkit"
	"github.com/fencelock/fencelock/internal/sqllease"
)

// NewLease returns a Locker whose locks are rows that expire. To acquire or to release a lock takes one statement through
// the pool. A lock that is held keeps no connection.
//
// Waiting processes are served in order. The first one is notified when the lock is released. For that, a Locker opens one
// connection outside the pool while somebody waits. Behind a pooler such as PgBouncer in transaction mode there are no
// notifications, and waiting processes ask for the lock at intervals of up to 50 ms.
//
// If the server crashes or fails over right after a release, the lock may count as held until its TTL has passed.
//
// NewLease sends nothing yet, so missing tables and a read-only server are only reported when the Locker is used. A pool
// with MaxConns 1 is refused.
func NewLease(pool *pgxpool.Pool, opts ...fencelock.Option) (*Locker, error) {
	return newLocker("NewLease", pool, opts, func(d *database, set *option.Set) (lockDriver, error) {
		return newLeases(d, *set), nil
	})
}

// leases is the driver of NewLease. The rules are in package sqllease.
type leases struct {
	*sqllease.Driver
	*listener
}

func newLeases(d *database, set option.Set) *leases {
	l := newListener(d)
	return &leases{sqllease.New(leaseTable{d}, l, set), l}
}

// CanShare implements lease.Sharer.
func (l *leases) CanShare() error { return errNotShared }

// free implements lockDriver.
func (l *leases) free(ctx context.Context, keys []string) (int, error) {
	ids := make([][]byte, len(keys))
	for i, key := range keys {
		ids[i] = keyArg(key)
	}
	var place int
	_, err := l.db.row(ctx, l.db.t.sql("free.sql"), []any{ids}, &place)
	return place - 1, err
}

// leaseTable implements sqllease.Table.
type leaseTable struct{ db *database }

func (leaseTable) MaxToken() int64 { return 1<<63 - 1 }

func (leaseTable) IsClosed(err error) bool { return poolClosed(err) }

func (t leaseTable) Take(ctx context.Context, a sqllease.Attempt) (lease.Grant, bool, error) {
	return t.grant(ctx, a, "take.sql", keyArg(a.Key), a.Attempt, micros(a.TTL), int64(a.Min)+1, max(1, a.Tokens)-1, a.QueueID, a.Holder)
}

func (t leaseTable) Create(ctx context.Context, a sqllease.Attempt) (lease.Grant, bool, error) {
	return t.grant(ctx, a, "create.sql", keyArg(a.Key), a.Attempt, micros(a.TTL), int64(a.Min)+1, sqlkit.Label(a.Key), a.Holder)
}

// grant runs a statement that returns the tokens of a new lease, or no row.
func (t leaseTable) grant(ctx context.Context, a sqllease.Attempt, file string, args ...any) (lease.Grant, bool, error) {
	g, repeated := lease.Grant{TTL: a.TTL}, false
	err := t.db.with(ctx, func(c *pgx.Conn, mode []any) error {
		g.Since = time.Now()
		err := c.QueryRow(ctx, t.db.t.sql(file), append(mode, args...)...).Scan(&g.First, &g.Last)
		repeated = repeated || c.IsClosed()
		return err
	})
	g.State = repeated
	switch {
	case errors.Is(err, pgx.ErrNoRows):
		return g, false, nil
	case err != nil && !repeated:
		return g, false, definite(err)
	}
	return g, err == nil, err
}

func (t leaseTable) Enqueue(ctx context.Context, a sqllease.Attempt) (sqllease.Row, error) {
	row, left, repeated := sqllease.Row{Exists: true}, int64(0), false
	err := t.db.with(ctx, func(c *pgx.Conn, mode []any) error {
		row.Sent = time.Now()
		err := c.QueryRow(ctx, t.db.t.sql("enqueue.sql"), append(mode, keyArg(a.Key), a.Attempt, a.QueueID)...).
			Scan(&row.Owner, &left, &row.Holder, &row.Waiters)
		repeated = repeated || c.IsClosed()
		return err
	})
	row.Left, row.Place = fromMicros(left), row.Waiters
	if errors.Is(err, pgx.ErrNoRows) {
		var rows []sqllease.Row
		if rows, err = t.Read(ctx, []sqllease.Attempt{a}); err == nil {
			return rows[0], nil
		}
	}
	switch {
	case !repeated:
		return row, definite(err)
	case lease.IsDefinite(err): // the first copy may have put the attempt in the queue, so the error must not have this mark
		return row, fmt.Errorf("%v", err)
	}
	return row, err
}

func (t leaseTable) Read(ctx context.Context, as []sqllease.Attempt) ([]sqllease.Row, error) {
	keys, attempts, places := make([][]byte, len(as)), make([]string, len(as)), make([]string, len(as))
	for i, a := range as {
		keys[i], attempts[i], places[i] = keyArg(a.Key), a.Attempt, a.QueueID
	}
	var all []sqllease.Row
	err := t.db.with(ctx, func(c *pgx.Conn, mode []any) error {
		sent := time.Now()
		rows, err := c.Query(ctx, t.db.t.sql("read.sql"), append(mode, keys, attempts, places)...)
		if err != nil {
			return err
		}
		all, err = pgx.CollectRows(rows, func(columns pgx.CollectableRow) (sqllease.Row, error) {
			row, left, ttl := sqllease.Row{Sent: sent}, int64(0), int64(0)
			err := columns.Scan(&row.Exists, &row.Now, &row.Counter, &row.First, &row.Owner, &left, &ttl, &row.Holder,
				&row.Released, &row.Cancelled, &row.Place, &row.Waiters)
			row.Left, row.TTL = fromMicros(left), fromMicros(ttl)
			return row, err
		})
		return err
	})
	return all, err
}

// batch is how many leases one statement extends. If there are more and the time runs out, what was confirmed by then counts.
const batch = 500

func (t leaseTable) Renew(ctx context.Context, as []sqllease.Attempt, gs []lease.Grant, errs []error) {
	for start := 0; start < len(as); start += batch {
		end := min(start+batch, len(as))
		sent, renewed, err := t.renew(ctx, as[start:end])
		for i := start; i < end; i++ {
			if errs[i] = err; err == nil {
				errs[i] = sqllease.ErrNotRenewed
			}
		}
		for _, n := range renewed {
			i := start + n - 1
			gs[i].Since, errs[i] = sent, nil
		}
	}
}

// renew returns the numbers of those that were renewed, from 1.
func (t leaseTable) renew(ctx context.Context, as []sqllease.Attempt) (sent time.Time, renewed []int, err error) {
	keys, attempts, ttls := make([][]byte, len(as)), make([]string, len(as)), make([]int64, len(as))
	for i, a := range as {
		keys[i], attempts[i], ttls[i] = keyArg(a.Key), a.Attempt, micros(a.TTL)
	}
	err = t.db.with(ctx, func(c *pgx.Conn, mode []any) error {
		sent = time.Now()
		rows, err := c.Query(ctx, t.db.t.sql("renew.sql"), append(mode, keys, attempts, ttls)...)
		if err == nil {
			renewed, err = pgx.CollectRows(rows, pgx.RowTo[int])
		}
		return err
	})
	if err != nil {
		renewed = nil
	}
	return sent, renewed, err
}

func (t leaseTable) RenewOne(ctx context.Context, a sqllease.Attempt) (sent time.Time, err error) {
	var renewed bool
	sent, err = t.db.row(ctx, t.db.t.sql("renew_one.sql"), []any{keyArg(a.Key), a.Attempt, micros(a.TTL)}, &renewed)
	if errors.Is(err, pgx.ErrNoRows) {
		err = sqllease.ErrNotRenewed
	}
	return sent, err
}

func (t leaseTable) Release(ctx context.Context, a sqllease.Attempt) (bool, error) {
	return t.end(ctx, "release.sql", keyArg(a.Key), a.Attempt)
}

func (t leaseTable) Keep(ctx context.Context, a sqllease.Attempt, left time.Duration) (bool, error) {
	return t.end(ctx, "keep.sql", keyArg(a.Key), a.Attempt, a.QueueID, micros(left))
}

// end runs a statement that ends a lease, or returns no row.
func (t leaseTable) end(ctx context.Context, file string, args ...any) (bool, error) {
	var notified *bool
	_, err := t.db.row(ctx, t.db.t.sql(file), args, &notified)
	if errors.Is(err, pgx.ErrNoRows) {
		return false, nil
	}
	return err == nil, err
}

func (t leaseTable) Cancel(ctx context.Context, a sqllease.Attempt) error {
	var notified *bool
	_, err := t.db.row(ctx, t.db.t.sql("cancel.sql"), []any{keyArg(a.Key), sqlkit.Label(a.Key), a.Attempt, a.QueueID, a.Durable}, &notified)
	return err
}

func (t leaseTable) Shorten(ctx context.Context, key string) error {
	return t.db.with(ctx, func(c *pgx.Conn, mode []any) error {
		_, err := c.Exec(ctx, t.db.t.sql("shorten.sql"), append(mode, keyArg(key))...)
		return err
	})
}

// keyArg is the key as an argument of a statement.
func keyArg(key string) []byte {
	id := sqlkit.KeyOf(key)
	return id[:]
}

func micros(d time.Duration) int64 { return d.Microseconds() }

func fromMicros(us int64) time.Duration { return time.Duration(us) * time.Microsecond }
