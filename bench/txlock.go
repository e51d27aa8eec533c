package main

import (
	"context"
	"database/sql"

	"github.com/jackc/pgx/v5"

	"github.com/fencelock/fencelock/mysql"
	"github.com/fencelock/fencelock/pg"
	"github.com/fencelock/fencelock/pg/pgsql"
)

// The contenders of this file begin their own transaction, and lock with its first statement.

func (s pgxStore) lockingWith(lock func(context.Context, pgx.Tx, string) error) lockingStore {
	with := func(ctx context.Context, name string, fn func(pgx.Tx) error) error {
		return pgx.BeginFunc(ctx, s.pool, lockThen(ctx, lock, name, fn))
	}
	return txCaller[pgx.Tx]{s, with, s.update}
}

func (s sqlStore) lockingWith(lock func(context.Context, *sql.Tx, string) error) lockingStore {
	with := func(ctx context.Context, name string, fn func(*sql.Tx) error) error {
		return s.transact(ctx, lockThen(ctx, lock, name, fn))
	}
	return txCaller[*sql.Tx]{s, with, s.update}
}

func lockThen[Tx any](ctx context.Context, lock func(context.Context, Tx, string) error, name string, fn func(Tx) error) func(Tx) error {
	return func(tx Tx) error {
		if err := lock(ctx, tx, name); err != nil {
			return err
		}
		return fn(tx)
	}
}

// openXactLock is what people write by hand.
func openXactLock(addrs []string) (lockingStore, error) {
	p, err := pool(addrs)
	return pgxStore{p}.lockingWith(func(ctx context.Context, tx pgx.Tx, name string) error {
		_, lockErr := tx.Exec(ctx, "SELECT pg_advisory_xact_lock(hashtextextended($1, 0))", name)
		return lockErr
	}), err
}

func openPGTxLock(addrs []string) (lockingStore, error) {
	p, err := pool(addrs)
	return pgxStore{p}.lockingWith(func(ctx context.Context, tx pgx.Tx, name string) error {
		_, lockErr := pg.TxLock(ctx, tx, name)
		return lockErr
	}), err
}

func openPgsqlTxLock(addrs []string) (lockingStore, error) {
	db, err := openPgsql(addrs)
	s := sqlStore{DB: db, statement: updatePGCounter}
	return s.lockingWith(func(ctx context.Context, tx *sql.Tx, name string) error {
		_, lockErr := pgsql.TxLock(ctx, tx, name, schema)
		return lockErr
	}), err
}

func (n mysqlPool) openTxLock(addrs []string) (lockingStore, error) {
	db, err := n.openAtReadCommitted(addrs)
	s := sqlStore{DB: db, statement: updateMySQLCounter}
	return s.lockingWith(func(ctx context.Context, tx *sql.Tx, name string) error {
		_, lockErr := mysql.TxLock(ctx, tx, name, mysql.Isolation(sql.LevelReadCommitted))
		return lockErr
	}), err
}
