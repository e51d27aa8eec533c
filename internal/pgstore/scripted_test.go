package pgstore

import (
	"context"
	"errors"
	"reflect"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/option"
)

var (
	errNoReply    = errors.New("no reply")
	errPoolClosed = errors.New("the pool is closed")
)

// scriptedRow has the first columns of a row. Scan leaves the other destinations alone.
type scriptedRow []any

func (r scriptedRow) Scan(dest ...any) error {
	for i, column := range r {
		reflect.ValueOf(dest[i]).Elem().Set(reflect.ValueOf(column))
	}
	return nil
}

// scriptedConn is a Conn whose replies come from the test. It serves one caller at a time.
type scriptedConn struct {
	rows   map[string][]scriptedRow // by SQL; other statements return no row
	failAt int                      // the request that fails with errNoReply, counted from 1
	sent   []string
}

func (c *scriptedConn) Query(_ context.Context, sql string, _ []any, row func(Scanner) error) error {
	c.sent = append(c.sent, sql)
	if len(c.sent) == c.failAt {
		return errNoReply
	}
	for _, r := range c.rows[sql] {
		if err := row(r); err != nil {
			return err
		}
	}
	return nil
}

func (c *scriptedConn) Exec(ctx context.Context, script string) error {
	return c.Query(ctx, script, nil, func(Scanner) error { return nil })
}

func (c *scriptedConn) Unprepared() Querier { return c }
func (*scriptedConn) Broken() bool          { return false }
func (*scriptedConn) Release()              {}
func (*scriptedConn) Discard()              {}

// scriptedPool lends conn to every caller, unless it has an err.
type scriptedPool struct {
	conn Conn
	err  error
}

func (p scriptedPool) Conn(context.Context) (Conn, error) { return p.conn, p.err }
func (scriptedPool) Size() int                            { return 1 }
func (scriptedPool) MaxSize() int                         { return 4 }
func (scriptedPool) IsClosed(err error) bool              { return errors.Is(err, errPoolClosed) }
func (scriptedPool) SetsSearchPath() bool                 { return false }

// scriptedTables names a schema, so that no statement has to look for it.
func scriptedTables(t *testing.T) *Tables {
	var set option.Set
	Schema("app")(&set)
	tables, err := TablesOf(set)
	require.NoError(t, err)
	return tables
}
