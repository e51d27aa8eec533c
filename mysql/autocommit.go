package mysql

import (
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
)

// autocommitConnector turns autocommit on at each login. A pool asks only once for that setting. If
// the server's default changed afterwards, new connections would not commit their grants.
type autocommitConnector struct{ driver.Connector }

// withAutocommit leaves a nil connector as it is, so that sqlkit.OpenOwnDBs refuses it.
func withAutocommit(c driver.Connector) driver.Connector {
	if c == nil {
		return c
	}
	return autocommitConnector{c}
}

func (c autocommitConnector) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := c.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	if err = execOnDriver(ctx, conn, "SET autocommit = 1"); err != nil {
		_ = conn.Close()
		return nil, fmt.Errorf("turn autocommit on: %w", err)
	}
	return conn, nil
}

// execOnDriver runs a statement as database/sql does, for which a driver need not have ExecContext.
func execOnDriver(ctx context.Context, conn driver.Conn, text string) error {
	if execer, ok := conn.(driver.ExecerContext); ok {
		if _, err := execer.ExecContext(ctx, text, nil); !errors.Is(err, driver.ErrSkip) {
			return err
		}
	}
	stmt, err := conn.Prepare(text)
	if err != nil {
		return err
	}
	//lint:ignore SA1019 the only method that every driver has
	_, err = stmt.Exec(nil) //nolint:staticcheck // see above
	return errors.Join(err, stmt.Close())
}
