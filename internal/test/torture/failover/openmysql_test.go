//go:build linux

// docs/mysql.md quotes this file.

package failover

import (
	"database/sql"
	"time"

	sqldriver "github.com/go-sql-driver/mysql"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/mysql"
	"github.com/fencelock/fencelock/sqldial"
)

const mysqlTTL = 45 * time.Second // at least three times as long as your failover

func openMySQL(config *sqldriver.Config) (*mysql.Locker, *sql.DB, error) {
	config.DialFunc = sqldial.Dialer{}.DialContext // gives up on a vanished host
	config.Timeout = 5 * time.Second               // for a dial; below a quarter of the TTL
	config.RejectReadOnly = true                   // closes connections to a former primary
	connector, err := sqldriver.NewConnector(config)
	if err != nil {
		return nil, nil, err
	}
	// The Locker gets its own pool, so that your work cannot starve its renewals.
	locker, err := mysql.OpenLease(connector, fencelock.TTL(mysqlTTL))
	if err != nil {
		return nil, nil, err
	}
	work := sql.OpenDB(connector)
	work.SetMaxOpenConns(8) // as many as your work needs
	work.SetMaxIdleConns(8)
	return locker, work, nil
}
