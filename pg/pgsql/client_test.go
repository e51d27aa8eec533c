package pgsql

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/pgstore"
)

// deaf is a driver that ignores its ctx, as lib/pq does while the network hangs. It takes an hour to
// connect, and another one to answer with a row.
type deaf struct {
	driver.Conn
	closed atomic.Int32
}

func (d *deaf) Driver() driver.Driver { return nil }

func (d *deaf) Connect(context.Context) (driver.Conn, error) {
	time.Sleep(time.Hour)
	return d, nil
}

func (d *deaf) Close() error {
	d.closed.Add(1)
	return nil
}

func (d *deaf) QueryContext(context.Context, string, []driver.NamedValue) (driver.Rows, error) {
	time.Sleep(time.Hour)
	return &oneRow{}, nil
}

type oneRow struct{ read bool }

func (*oneRow) Columns() []string { return nil }
func (*oneRow) Close() error      { return nil }

func (r *oneRow) Next([]driver.Value) error {
	if r.read {
		return io.EOF
	}
	r.read = true
	return nil
}

func TestADriverThatIgnoresItsContextHoldsUpNobodyAndLeaksNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := &deaf{}
		db := sql.OpenDB(server)
		defer db.Close()
		withinASecond := func(f func(context.Context) error) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			start := time.Now()
			require.ErrorIs(t, f(ctx), context.DeadlineExceeded)
			require.Equal(t, time.Second, time.Since(start))
		}

		withinASecond(func(ctx context.Context) error {
			_, err := pool{db}.Conn(ctx)
			return err
		})
		time.Sleep(time.Hour)
		require.Equal(t, 1, db.Stats().Idle, "the late connection is in the pool")

		c, err := pool{db}.Conn(t.Context())
		require.NoError(t, err)
		withinASecond(func(ctx context.Context) error {
			defer c.Release()
			return c.Query(ctx, "", nil, func(pgstore.Scanner) error {
				t.Error("a row was delivered after Query had returned")
				return errors.ErrUnsupported
			})
		})
		require.True(t, c.Broken(), "the outcome is unknown")
		time.Sleep(time.Hour)
		require.EqualValues(t, 1, server.closed.Load())
		require.Zero(t, db.Stats().OpenConnections)
	})
}
