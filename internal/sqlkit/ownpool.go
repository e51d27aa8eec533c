package sqlkit

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"fmt"
	"time"
)

// OwnConnections is the size of the pool that OpenLease opens for its Locker.
const OwnConnections = 4

// ownLoginLimit leaves time to get past one silent host with a connect timeout of 10 s.
const ownLoginLimit = 15 * time.Second

// OwnIdleTime is how long that pool keeps an idle connection, which can die silently. It is longer
// than the pause between two renewals, so that they need no new connection.
func OwnIdleTime(ttl time.Duration) time.Duration { return ttl / 5 * 2 }

// OpenOwnDB opens the pool of OpenLease for database/sql.
func OpenOwnDB(connector driver.Connector, ttl time.Duration) *sql.DB {
	db := sql.OpenDB(ownConnector{connector})
	db.SetMaxOpenConns(OwnConnections)
	db.SetMaxIdleConns(OwnConnections)
	db.SetConnMaxIdleTime(OwnIdleTime(ttl))
	return db
}

// ownConnector hides a Close method, which DB.Close would call although the user still needs it.
type ownConnector struct{ driver.Connector }

// Connect limits the logins that database/sql makes for waiting callers. They have no deadline, and
// they run one after the other. So one that gets no answer can block the whole pool for good.
func (c ownConnector) Connect(ctx context.Context) (driver.Conn, error) {
	if _, limited := ctx.Deadline(); !limited {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, ownLoginLimit)
		defer cancel()
	}
	return c.Connector.Connect(ctx)
}

// CloseWithPool closes a Locker, and then its own pool. If ctx ends first, the pool stays open until
// the Locker has finished its releases in the background.
func CloseWithPool(ctx context.Context, closeLocker func(context.Context) error, closePool func()) error {
	err := closeLocker(ctx)
	closed := make(chan struct{})
	go func() { // pgxpool's Close can wait 15 s for a silent server
		if err != nil {
			_ = closeLocker(context.WithoutCancel(ctx))
		}
		closePool()
		close(closed)
	}()
	if err != nil {
		return err
	}
	select {
	case <-closed:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("fencelock: close: the clean-up goes on in the background: %w", ctx.Err())
	}
}
