package mysql

import (
	"database/sql/driver"
	"fmt"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/option"
	"github.com/fencelock/fencelock/internal/sqlkit"
)

// OpenLease is [NewLease] with a pool of its own, so that your queries cannot starve its renewals.
// Use it in production. [Locker.Close] closes that pool, so Status, List and Break fail afterwards.
// It does not close the connector.
//
//	db := sql.OpenDB(connector)
//	locker, err := mysql.OpenLease(connector, fencelock.TTL(45*time.Second))
//
// The pool opens at most four connections, and closes them once they have been idle for two fifths
// of the TTL in opts. Renewals share them with the Locker's other requests. So give NewLease a
// larger pool instead if a process takes hundreds of locks a second, or if [WithTxLock] uses the
// same names.
//
// The connector comes from the driver's NewConnector. A login that gets no answer keeps one of the
// four connections for up to 30 s. That login's error can fail a later call, even if the server is
// back by then. OpenLease sends nothing.
func OpenLease(connector driver.Connector, opts ...fencelock.Option) (*Locker, error) {
	set, err := lease.Options("mysql.OpenLease", option.ForLocker, opts, prefixKey)
	if err != nil {
		return nil, err
	}
	db, err := sqlkit.OpenOwnDB(connector, set.TTL)
	if err != nil {
		return nil, fmt.Errorf("fencelock: mysql.OpenLease: %w", err)
	}
	l, err := open("OpenLease", db, opts, newLeases)
	if err != nil {
		_ = db.Close()
		return nil, err
	}
	l.own = db
	return l, nil
}
