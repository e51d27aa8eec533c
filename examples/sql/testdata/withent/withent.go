// Package withent has the recipe for ent from docs/sql.md. Run go generate before you build it.
package withent

//go:generate go tool ent generate ./ent/schema

import (
	"context"
	"database/sql"

	"entgo.io/ent/dialect"
	entsql "entgo.io/ent/dialect/sql"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/examples/sql/testdata/withent/ent"
	"github.com/fencelock/fencelock/pg/pgsql"
)

func withEnt(ctx context.Context, db *sql.DB, name string, token fencelock.Token, fn func(*ent.Client) error) error {
	return pgsql.WithFence(ctx, db, name, token, func(tx *sql.Tx) error {
		driver := entsql.NewDriver(dialect.Postgres, entsql.Conn{ExecQuerier: tx})
		return fn(ent.NewClient(ent.Driver(inTx{driver})))
	})
}

// inTx keeps ent from beginning a transaction of its own. Without it, UpdateOne panics.
type inTx struct{ dialect.Driver }

func (d inTx) Tx(context.Context) (dialect.Tx, error) { return dialect.NopTx(d), nil }
