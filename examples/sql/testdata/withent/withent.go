// Package withent has the recipe for ent from docs/sql.md. Run go generate before you build it.
package withent

//go:generate go tool ent generate ./ent/schema

import (
	"database/sql"

	"github.com/fencelock/fencelock/examples/sql/testdata/withent/ent"
)

// inEnt turns fn into the function of WithTxLock or WithFence. It needs the file ent/intx.go.
//
// Do not close the client that fn gets. Do not begin a transaction on it either, because that
// transaction's Rollback would do nothing; return an error instead.
func inEnt(client *ent.Client, fn func(*ent.Client) error) func(*sql.Tx) error {
	return func(tx *sql.Tx) error { return fn(client.InTx(tx)) }
}
