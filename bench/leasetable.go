package main

import (
	"context"
	"crypto/rand"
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
// pods and mixed is a tokenTable. On PostgreSQL, each of its refused polls locks the row and waits
// for the disk, which can favour us, too.
type leaseTable struct{ pgxStore }

func (t leaseTable) Lock(ctx context.Context, name string) (func(context.Context) error, error) {
	const (
		acquire = `INSERT INTO leases VALUES ($1, $2, now() + interval '30 s')
			ON CONFLICT (name) DO UPDATE SET owner = excluded.owner, expires = excluded.expires
			WHERE leases.expires < now()`
		release = `DELETE FROM leases WHERE name = $1 AND owner = $2`
	)
	owner := rand.Text()
	err := poll(ctx, func(ctx context.Context) (bool, error) {
		tag, execErr := t.pool.Exec(ctx, acquire, name, owner)
		return tag.RowsAffected() > 0, execErr
	})
	return func(ctx context.Context) error {
		tag, execErr := t.pool.Exec(ctx, release, name, owner)
		return oneRow(tag.RowsAffected(), execErr)
	}, err
}
