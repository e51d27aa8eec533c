package ent

import (
	"context"
	"database/sql"

	"entgo.io/ent/dialect"
	entsql "entgo.io/ent/dialect/sql"
)

// InTx returns a client that runs in tx. It shares the hooks and interceptors of c, so register
// none on it. This file is not generated; copy it next to the files that are.
func (c *Client) InTx(tx *sql.Tx) *Client {
	client := &Client{config: c.config}
	client.driver = inTx{entsql.NewDriver(c.driver.Dialect(), entsql.Conn{ExecQuerier: tx})}
	client.init()
	return client
}

// inTx keeps ent from beginning a transaction of its own. Without it, UpdateOne panics.
type inTx struct{ dialect.Driver }

func (d inTx) Tx(context.Context) (dialect.Tx, error) { return dialect.NopTx(d), nil }
