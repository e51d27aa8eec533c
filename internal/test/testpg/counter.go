package testpg

import (
	"context"
	"database/sql/driver"
	"sync/atomic"
)

// counter is a driver.Connector that counts the queries on its connections.
type counter struct {
	driver  driver.Driver
	url     string
	queries *atomic.Int64
}

func (c counter) Driver() driver.Driver { return c.driver }

func (c counter) Connect(context.Context) (driver.Conn, error) {
	conn, err := c.driver.Open(c.url)
	if err != nil {
		return nil, err
	}
	return countedConn{conn.(fullConn), c.queries}, nil
}

// fullConn is what the connections of both drivers implement.
type fullConn interface {
	driver.Conn
	driver.ConnBeginTx
	driver.ExecerContext
	driver.QueryerContext
	driver.SessionResetter
}

type countedConn struct {
	fullConn
	queries *atomic.Int64
}

func (c countedConn) QueryContext(ctx context.Context, text string, args []driver.NamedValue) (driver.Rows, error) {
	c.queries.Add(1)
	return c.fullConn.QueryContext(ctx, text, args)
}
