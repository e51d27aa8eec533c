package sql

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/uptrace/bun"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/pg/pgsql"
)

type cart struct {
	ID    int64 `bun:",pk"`
	Total int64
}

func loadWithBun(ctx context.Context, db *bun.DB, v *cart, token fencelock.Token) error {
	return pgsql.WithFence(ctx, db.DB, fmt.Sprint("carts/", v.ID), token, func(tx *sql.Tx) error {
		err := db.NewSelect().Conn(tx).Model(v).WherePK().Scan(ctx)
		if errors.Is(err, sql.ErrNoRows) {
			return nil // commit the admission
		}
		return err
	})
}

func saveWithBun(ctx context.Context, db *bun.DB, v *cart, token fencelock.Token) error {
	return pgsql.WithFence(ctx, db.DB, fmt.Sprint("carts/", v.ID), token, func(tx *sql.Tx) error {
		_, err := db.NewInsert().Conn(tx).Model(v).On("CONFLICT (id) DO UPDATE").Exec(ctx)
		return err
	})
}
