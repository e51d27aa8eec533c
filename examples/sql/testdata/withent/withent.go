// Package withent has the recipe for ent from docs/sql.md. Run go generate before you build it.
package withent

//go:generate go tool ent generate ./ent/schema

import (
	"context"
	"database/sql"

	"github.com/fencelock/fencelock/examples/sql/testdata/withent/ent"
	"github.com/fencelock/fencelock/pg/pgsql"
)

// addWithEnt needs the method InTx of the file ent/intx.go. db is the pool of client.
func addWithEnt(ctx context.Context, db *sql.DB, client *ent.Client, id string, n int64) error {
	return pgsql.WithTxLock(ctx, db, "invoices/"+id, client.InTx(func(tx *ent.Client) error {
		v, err := tx.Invoice.Get(ctx, id)
		if err != nil {
			return err
		}
		return v.Update().SetTotal(v.Total + n).Exec(ctx)
	}))
}
