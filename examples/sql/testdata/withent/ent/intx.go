package ent

import (
	"database/sql"
	"errors"
	"fmt"

	"entgo.io/ent/dialect"
	entsql "entgo.io/ent/dialect/sql"
)

// InTx turns fn into the function of fencelock's WithTxLock or WithFence. This file is not
// generated; copy it next to the files that are.
//
// fn gets a client like that of Tx.Client, with the hooks and interceptors of c. Register none on
// it, because c would get them, too. It does not log its statements, even after Debug.
func (c *Client) InTx(fn func(*Client) error) func(*sql.Tx) error {
	return func(tx *sql.Tx) error {
		if err := checkDriver(c.driver); err != nil {
			return err
		}
		driver := &txDriver{drv: c.driver, tx: &entsql.Tx{Conn: entsql.Conn{ExecQuerier: tx}, Tx: tx}}
		client := &Client{config: c.config}
		client.driver = driver
		client.init()
		if err := fn(client); err != nil {
			return err
		}
		if len(driver.onCommit) > 0 || len(driver.onRollback) > 0 {
			return errors.New("ent: InTx cannot run the hooks of OnCommit or OnRollback; " +
				"do their work after the transaction")
		}
		return nil
	}
}

// checkDriver refuses a driver whose work InTx would skip, such as one that selects the tenant. If
// yours only traces, add its type to the first case.
func checkDriver(driver dialect.Driver) error {
	switch driver := driver.(type) {
	case *entsql.Driver:
		return nil
	case *dialect.DebugDriver:
		return checkDriver(driver.Driver)
	case *txDriver:
		return errors.New("ent: the client of InTx is in a transaction, and the new one would " +
			"commit without it; make the call of fencelock the outer one")
	}
	return fmt.Errorf("ent: InTx would bypass the client's driver, a %T; see checkDriver", driver)
}
