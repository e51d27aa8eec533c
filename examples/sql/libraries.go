package sql

import (
	"context"
	"database/sql"

	"github.com/jmoiron/sqlx"
	"gorm.io/gorm"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/pg/pgsql"
)

func newSQLLocker(ctx context.Context, db *sql.DB) (*pgsql.Locker, error) {
	schema := pgsql.Schema("public") // saves a round trip in each acquisition
	if err := pgsql.Migrate(ctx, db, schema); err != nil {
		return nil, err
	}
	return pgsql.NewLease(db, schema)
}

func withGORM(ctx context.Context, db *gorm.DB, name string, token fencelock.Token, fn func(*gorm.DB) error) error {
	pool, err := db.DB()
	if err != nil {
		return err
	}
	return pgsql.WithFence(ctx, pool, name, token, func(tx *sql.Tx) error {
		session := db.Session(&gorm.Session{Context: ctx, NewDB: true})
		session.Statement.ConnPool = tx // as gorm.DB.Begin does
		return fn(session)
	})
}

func withSqlx(ctx context.Context, db *sqlx.DB, name string, token fencelock.Token, fn func(*sqlx.Tx) error) error {
	return pgsql.WithFence(ctx, db.DB, name, token, func(tx *sql.Tx) error {
		return fn(&sqlx.Tx{Tx: tx, Mapper: db.Mapper})
	})
}
