package main

import (
	"context"
	"crypto/rand"
	"errors"
	"time"

	driver "github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fencelock/fencelock/internal/backoff"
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
// On PostgreSQL it always uses pgx, also as the peer of pgsql.
type leaseTable struct {
	acquire, release string // their parameters are the name and the owner
	exec             func(ctx context.Context, statement, name, owner string) (rows int64, err error)
	close            func() error
}

func openPGTable(addrs []string) (locker, error) {
	p, err := pool(addrs)
	return pgLeaseTable(p), err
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

func openMySQLTable(addrs []string) (locker, error) {
	db, err := openMySQL(addrs)
	if err != nil {
		return nil, err
	}
	return leaseTable{
		// The assignments run from left to right, so both see the old expiry.
		acquire: `INSERT INTO leases VALUES (?, ?, UTC_TIMESTAMP(3) + INTERVAL 30 SECOND)
			ON DUPLICATE KEY UPDATE
				owner = IF(expires < UTC_TIMESTAMP(3), VALUES(owner), owner),
				expires = IF(expires < UTC_TIMESTAMP(3), VALUES(expires), expires)`,
		release: `DELETE FROM leases WHERE name = ? AND owner = ?`,
		exec: func(ctx context.Context, statement, name, owner string) (rows int64, err error) {
			for range 100 { // inserts that meet a deleted row can deadlock in InnoDB
				if rows, err = rowsAffected(db.ExecContext(ctx, statement, name, owner)); !isDeadlock(err) {
					break
				}
				time.Sleep(time.Millisecond)
			}
			return rows, err
		},
		close: db.Close,
	}, nil
}

func isDeadlock(err error) bool { return errors.Is(err, &driver.MySQLError{Number: 1213}) }

func (t leaseTable) Lock(ctx context.Context, name string) (func(context.Context) error, error) {
	owner := rand.Text()
	for {
		// A statement that is cancelled may still take the lease, and nothing here would undo that.
		rows, err := t.exec(context.WithoutCancel(ctx), t.acquire, name, owner)
		if err != nil {
			return nil, err
		}
		if rows > 0 { // MySQL counts an updated row twice
			break
		}
		if err = backoff.Sleep(ctx, time.Millisecond); err != nil {
			return nil, err
		}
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
