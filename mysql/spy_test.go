package mysql_test

import (
	"context"
	"database/sql"
	sqldriver "database/sql/driver"
	"sync/atomic"
	"testing"

	driver "github.com/go-sql-driver/mysql"
)

// spy stands between database/sql and the driver, and passes each request to a hook.
type spy struct {
	sqldriver.Connector
	hook atomic.Pointer[hook]
}

// hook gets a request with its connection. send makes the round trip.
type hook func(c *spyConn, text string, send func() error) error

// spyOn is dial with a spy.
func spyOn(t testing.TB, dsn string, set ...func(*driver.Config)) (*sql.DB, *spy) {
	t.Helper()
	s := &spy{Connector: connector(t, dsn, set...)}
	return poolOf(t, s), s
}

// set replaces the hook. nil lets all requests pass.
func (s *spy) set(h hook) { s.hook.Store(&h) }

func (s *spy) Connect(ctx context.Context) (sqldriver.Conn, error) {
	c, err := s.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	return &spyConn{c.(driverConn), s}, nil
}

type driverConn interface {
	sqldriver.Conn
	sqldriver.ConnBeginTx
	sqldriver.ConnPrepareContext
	sqldriver.ExecerContext
	sqldriver.QueryerContext
	sqldriver.Pinger
	sqldriver.SessionResetter
	sqldriver.Validator
}

type spyConn struct {
	driverConn
	spy *spy
}

// through makes a request through the hook.
func through[T any](c *spyConn, text string, send func() (T, error)) (reply T, err error) {
	h := c.spy.hook.Load()
	if h == nil || *h == nil {
		return send()
	}
	err = (*h)(c, text, func() (sendErr error) {
		reply, sendErr = send()
		return sendErr
	})
	return reply, err
}

func (c *spyConn) ExecContext(ctx context.Context, text string, args []sqldriver.NamedValue) (sqldriver.Result, error) {
	if len(args) > 0 {
		return nil, sqldriver.ErrSkip // database/sql prepares it
	}
	return through(c, text, func() (sqldriver.Result, error) { return c.driverConn.ExecContext(ctx, text, nil) })
}

func (c *spyConn) QueryContext(ctx context.Context, text string, args []sqldriver.NamedValue) (sqldriver.Rows, error) {
	if len(args) > 0 {
		return nil, sqldriver.ErrSkip
	}
	return through(c, text, func() (sqldriver.Rows, error) { return c.driverConn.QueryContext(ctx, text, nil) })
}

func (c *spyConn) PrepareContext(ctx context.Context, text string) (sqldriver.Stmt, error) {
	return through(c, "PREPARE", func() (sqldriver.Stmt, error) {
		stmt, err := c.driverConn.PrepareContext(ctx, text)
		if err != nil {
			return nil, err
		}
		return spyStmt{stmt.(driverStmt), c, text}, nil
	})
}

func (c *spyConn) BeginTx(ctx context.Context, opts sqldriver.TxOptions) (sqldriver.Tx, error) {
	return through(c, "BEGIN", func() (sqldriver.Tx, error) {
		tx, err := c.driverConn.BeginTx(ctx, opts)
		return spyTx{tx, c}, err
	})
}

type driverStmt interface {
	sqldriver.Stmt
	sqldriver.StmtExecContext
	sqldriver.StmtQueryContext
}

type spyStmt struct {
	driverStmt
	conn *spyConn
	text string
}

func (s spyStmt) ExecContext(ctx context.Context, args []sqldriver.NamedValue) (sqldriver.Result, error) {
	return through(s.conn, s.text, func() (sqldriver.Result, error) { return s.driverStmt.ExecContext(ctx, args) })
}

type spyTx struct {
	sqldriver.Tx
	conn *spyConn
}

// Commit ends the transaction even if the hook sends nothing, as a server does that refuses a COMMIT.
func (tx spyTx) Commit() error {
	_, err := through(tx.conn, "COMMIT", func() (struct{}, error) { return struct{}{}, tx.Tx.Commit() })
	if err != nil {
		_ = tx.Rollback()
	}
	return err
}
