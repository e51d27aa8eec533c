package main

import (
	"context"
	"crypto/rand"
	"errors"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fencelock/fencelock/internal/backoff"
)

const (
	leaseTableName   = "pg lease table by hand"
	createLeaseTable = `CREATE TABLE leases (name text PRIMARY KEY, owner text NOT NULL, expires timestamptz NOT NULL)`
)

// leaseTable is the least that a lease in a table costs: one durable statement to acquire, and one
// to release. It has no token, no renewal and no queue, and its waiters poll every millisecond.
type leaseTable struct{ *pgxpool.Pool }

func openLeaseTable(addrs []string) (locker, error) {
	p, err := pool(addrs)
	return leaseTable{p}, err
}

func (t leaseTable) Lock(ctx context.Context, name string) (func(context.Context) error, error) {
	const acquire = `INSERT INTO leases VALUES ($1, $2, now() + interval '30 s')
		ON CONFLICT (name) DO UPDATE SET owner = excluded.owner, expires = excluded.expires
		WHERE leases.expires < now()`
	owner := rand.Text()
	for {
		// A statement that is cancelled may still take the lease, and nothing here would undo that.
		tag, err := t.Exec(context.WithoutCancel(ctx), acquire, name, owner)
		if err != nil {
			return nil, err
		}
		if tag.RowsAffected() == 1 {
			break
		}
		if err = backoff.Sleep(ctx, time.Millisecond); err != nil {
			return nil, err
		}
	}
	return func(ctx context.Context) error {
		tag, err := t.Exec(ctx, "DELETE FROM leases WHERE name = $1 AND owner = $2", name, owner)
		if err == nil && tag.RowsAffected() == 0 {
			err = errors.New("the lease was lost before its release")
		}
		return err
	}, nil
}

func (t leaseTable) Close() error { t.Pool.Close(); return nil }
