// Package withent has the recipe for ent from docs/sql.md. Run go generate before you build it.
package withent

//go:generate go tool ent generate ./ent/schema

import (
	"context"
	"database/sql"

	"entgo.io/ent/dialect"
	entsql "entgo.io/ent/dialect/sql"

	"github.com/fencelock/fencelock/examples/sql/testdata/withent/ent"
)

// inEnt turns fn into the function of WithTxLock or WithFence.
//
// The client that fn gets is new, so register your runtime hooks and interceptors on it. Do not
// close it. Do not begin a transaction on it either, because that transaction's Rollback would do
// nothing; return an error instead.
func inEnt(fn func(*ent.Client) error) func(*sql.Tx) error {
	return func(tx *sql.Tx) error {
		driver := entsql.NewDriver(dialect.Postgres, entsql.Conn{ExecQuerier: tx})
		return fn(ent.NewClient(ent.Driver(inTx{driver})))
	}
}

// inTx keeps ent from beginning a transaction of its own. Without it, UpdateOne panics.
type inTx struct{ dialect.Driver }

func (d inTx) Tx(context.Context) (dialect.Tx, error) { return dialect.NopTx(d), nil }
