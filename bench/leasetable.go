package main

import (
	"context"
	"crypto/rand"
	"errors"

	"github.com/jackc/pgx/v5/pgxpool"
)

const (
	pgTableName   = "pg lease table by hand"
	createPGTable = `CREATE TABLE leases (name text PRIMARY KEY, owner text NOT NULL, expires timestamptz NOT NULL)`

	mysqlTableName   = "mysql lease table by hand"
	createMySQLTable = `CREATE TABLE leases (
		name varbinary(255) PRIMARY KEY, owner varbinary(32) NOT NULL, expires datetime(3) NOT NULL) ENGINE = InnoDB`
)

// leaseTable is the least that a lease in a table costs: one durable statement to acquire, and one
// to release. It has no token, no renewal and no queue, and its waiters poll every millisecond.
// It is the peer in cart, which has no safe lease.
//
// In cart, its release waits for the disk and ours does not, which favours us. The lease table in
// pods is a tokenTable. On PostgreSQL, each of its refused polls locks the row and waits for the
// disk, which can favour us, too.
type leaseTable struct {
	acquire, release string // their parameters are the name and the owner
	exec             func(ctx context.Context, statement, name, owner string) (rows int64, err error)
	close            func() error
}

func pgLeaseTable(p *pgxpool.Pool) leaseTable {
	return leaseTable{
		acquire: `INSERT INTO leases VALUES ($1, $2, now() + interval '30 s')
			ON CONFLICT (name) DO UPDATE SET owner = excluded.owner, expires = excluded.expires
			WHERE leases.expires < now()`,
		release: `DELETE FROM leases WHERE name = $1 AND owner = $2`,
		exec: func(ctx context.Context, statement, name, owner string) (int64, error) {
			tag, execErr := p.Exec(ctx, statement, name, owner)
			return tag.RowsAffected(), execErr
		},
		close: func() error { p.Close(); return nil },
	}
}

func (t leaseTable) Lock(ctx context.Context, name string) (func(context.Context) error, error) {
	owner := rand.Text()
	if err := poll(ctx, func(ctx context.Context) (bool, error) {
		rows, err := t.exec(ctx, t.acquire, name, owner)
		return rows > 0, err
	}); err != nil {
		return nil, err
	}
	return func(ctx context.Context) error {
		rows, err := t.exec(ctx, t.release, name, owner)
		if err == nil && rows == 0 {
			err = errors.New("the lease was lost before its release")
		}
		return err
	}, nil
}

func (t leaseTable) Close() error { return t.close() }
