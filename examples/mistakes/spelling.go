package mistakes

import (
	"context"
	"database/sql"
	"errors"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/mysql"
)

// storedID returns the spelling of a wallet's text key that MySQL has stored. Build the name of the
// lock from that, and never change the key of a row.
func storedID(ctx context.Context, db *sql.DB, typed string) (id string, err error) {
	err = db.QueryRowContext(ctx, `SELECT id FROM wallets WHERE id = ?`, typed).Scan(&id)
	return id, err
}

// storedOrNewID is storedID for a wallet that may be missing. It reads first, because the insert
// would occupy a connection while it waits for a transaction that has changed the row.
func storedOrNewID(ctx context.Context, db *sql.DB, typed string) (string, error) {
	if id, err := storedID(ctx, db, typed); !errors.Is(err, sql.ErrNoRows) {
		return id, err
	}
	// On PostgreSQL, write ON CONFLICT DO NOTHING.
	if _, err := db.ExecContext(ctx, `INSERT INTO wallets (id) VALUES (?) ON DUPLICATE KEY UPDATE id = id`, typed); err != nil {
		return "", err
	}
	return storedID(ctx, db, typed) // another request may have inserted another spelling
}

func storedOrTypedID(ctx context.Context, db *sql.DB, typed string) (string, error) {
	id, err := storedID(ctx, db, typed)
	if errors.Is(err, sql.ErrNoRows) {
		return typed, nil // wrong: the first requests for a new wallet can take different locks
	}
	return id, err
}

// changeBalance is right only with an id from storedID or storedOrNewID.
func changeBalance(ctx context.Context, db *sql.DB, id string, change func(int64) int64, opts ...fencelock.Option) error {
	return mysql.WithTxLock(ctx, db, "wallets/"+id, func(tx *sql.Tx) error {
		var balance int64
		err := tx.QueryRowContext(ctx, `SELECT balance FROM wallets WHERE id = ?`, id).Scan(&balance)
		if err != nil && !errors.Is(err, sql.ErrNoRows) {
			return err
		}
		balance = change(balance)
		_, err = tx.ExecContext(ctx, `INSERT INTO wallets (id, balance) VALUES (?, ?)
			ON DUPLICATE KEY UPDATE balance = ?`, id, balance, balance)
		return err
	}, opts...)
}
