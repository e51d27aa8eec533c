package sqlkit

import (
	"context"
	"database/sql/driver"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// silentConnector never gets an answer to its login.
type silentConnector struct {
	driver.Connector
	closed bool
}

func (*silentConnector) Connect(ctx context.Context) (driver.Conn, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

func (c *silentConnector) Close() error { c.closed = true; return nil }

// idleConnector opens connections that can only be closed.
type idleConnector struct{ driver.Connector }

type idleConn struct{ driver.Conn }

func (idleConnector) Connect(context.Context) (driver.Conn, error) { return idleConn{}, nil }
func (idleConn) Close() error                                      { return nil }

func TestAnOwnPoolKeepsAllItsConnections(t *testing.T) {
	db := OpenOwnDB(idleConnector{}, time.Hour)
	defer db.Close()
	require.Equal(t, OwnConnections, db.Stats().MaxOpenConnections)
	func() {
		for range OwnConnections {
			c, err := db.Conn(t.Context())
			require.NoError(t, err)
			defer c.Close()
		}
	}()
	require.Equal(t, OwnConnections, db.Stats().Idle)
}

func TestAnOwnPoolLeavesItsConnectorOpen(t *testing.T) {
	var c silentConnector
	require.NoError(t, OpenOwnDB(&c, time.Minute).Close())
	require.False(t, c.closed)
}

func TestAnOwnPoolLimitsOnlyALoginWithoutADeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db := OpenOwnDB(&silentConnector{}, time.Minute)
		defer db.Close()
		fails := func(ctx context.Context) time.Duration {
			began := time.Now()
			require.ErrorIs(t, db.PingContext(ctx), context.DeadlineExceeded)
			return time.Since(began)
		}
		require.Equal(t, ownLoginLimit, fails(t.Context()))
		ctx, cancel := context.WithTimeout(t.Context(), redialLimit)
		defer cancel()
		require.Equal(t, redialLimit, fails(ctx))
	})
}

func TestCloseWaitsForItsPoolUntilItsContextEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		answer := make(chan struct{})
		defer close(answer)
		err := CloseWithPool(ctx, func(context.Context) error { return nil }, func() { <-answer })
		require.ErrorIs(t, err, context.DeadlineExceeded)
	})
}
