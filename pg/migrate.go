package pg

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/sqlkit"
)

// DDL returns the statements that create the tables, for people who run their own migrations. This is the text of schema.sql,
// with other names if Schema or TablePrefix are given.
func DDL(opts ...fencelock.Option) (string, error) {
	set, err := sqlkit.Only("pg", "DDL", opts, 0, ownKeys...)
	if err != nil {
		return "", err
	}
	t, err := tablesOf(set)
	if err != nil {
		return "", fmt.Errorf("fencelock: pg.DDL: %w", err)
	}
	return t.sql("schema.sql"), nil
}

// Migrate creates the tables if they are missing. It may run at every start, and in many processes at the same time. If the
// tables exist, it needs no right to create any. Of the options, Schema and TablePrefix are allowed.
func Migrate(ctx context.Context, pool *pgxpool.Pool, opts ...fencelock.Option) error {
	db, _, err := open("Migrate", pool, opts, 0)
	if err != nil {
		return err
	}
	err = pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		// The timeouts of the role may be too short to wait for another process.
		if _, err := tx.Exec(ctx, "SET LOCAL statement_timeout = 0; SET LOCAL lock_timeout = 0"); err != nil {
			return err
		}
		// Only one at a time, because CREATE TABLE IF NOT EXISTS fails if another process does the same at this moment.
		number := sqlkit.KeyOf("fencelock: migrate").Int64()
		if _, err := tx.Exec(ctx, "SELECT pg_advisory_xact_lock($1)", pgx.QueryExecModeExec, number); err != nil {
			return err
		}
		missing := false
		err := tx.QueryRow(ctx, "SELECT bool_or(to_regclass(name) IS NULL) FROM unnest($1::text[]) AS name",
			pgx.QueryExecModeExec, db.t.all).Scan(&missing)
		if err != nil || !missing {
			return err
		}
		_, err = tx.Exec(ctx, db.t.sql("schema.sql"), pgx.QueryExecModeSimpleProtocol)
		return err
	})
	if code(err) == invalidSchema {
		err = fmt.Errorf("the schema does not exist; create the schema first: %w", err)
	} else {
		err = explain(err)
	}
	if err != nil {
		return fmt.Errorf("fencelock: pg.Migrate: %w", err)
	}
	return nil
}
