// Package mysqldsn opens a Locker and a *sql.DB for MySQL or MariaDB from a DSN. Unlike package
// [mysql], it imports the driver, github.com/go-sql-driver/mysql.
package mysqldsn

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"fmt"
	"regexp"
	"time"

	sqldriver "github.com/go-sql-driver/mysql"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/sqlkit"
	"github.com/fencelock/fencelock/mysql"
	"github.com/fencelock/fencelock/sqldial"
)

const (
	// dialTimeout must stay below a quarter of the TTL.
	dialTimeout = 5 * time.Second

	// connLifetime moves plain queries away from a former primary that keeps running. The driver's
	// rejectReadOnly is faster, but it hides the server's error, and makes database/sql repeat a
	// CALL of which a part has committed.
	connLifetime = time.Minute
)

// autocommitName also matches @@session.AUTOCOMMIT, but not wsrep_retry_autocommit.
var autocommitName = regexp.MustCompile(`(?i)\bautocommit$`)

// Open returns a Locker, and a pool for your queries, [mysql.WithFence] and [mysql.WithTxLock].
// Both find the new primary after a failover, if dsn leads to it.
//
//	locker, db, err := mysqldsn.Open("app:secret@tcp(db.example.com:3306)/shop?tls=true")
//	...
//	defer db.Close()
//	defer locker.Close(context.Background())
//	err = mysql.Migrate(ctx, db) // creates the tables
//
// opts are those of [mysql.OpenLease], such as [mysql.PoolSize], and apply only to the Locker. So
// pass [mysql.TablePrefix] and fencelock.Prefix to the other calls that take them, too. The default
// TTL is 45 s, which outlasts a failover of 15 s. In an outage, the Locker's Close can take a whole
// TTL, so give it a deadline if your shutdown has one.
//
// By default, the DSN's autocommit is 1, and its timeout is 5 s, also in place of 0. The pool has
// up to eight connections, and the Locker eight more. The pool replaces a connection after a
// minute, so your own writes can fail for that long on a former primary. Do not set rejectReadOnly
// against that, because it can repeat a CALL that has committed.
//
// Open sends nothing, so it fails only for a bad dsn or option.
//
// The networks tcp, tcp4 and tcp6 use [sqldial.Dialer], even if you have registered another dialer
// for them. A partition of over 5 s can end its connections, so do not give the pool to
// [mysql.NewAdvisory] or [mysql.NewRow]. For a tracer or a hook, follow the example of OpenLease.
func Open(dsn string, opts ...fencelock.Option) (*mysql.Locker, *sql.DB, error) {
	config, err := configFor(dsn)
	if err != nil {
		return nil, nil, fmt.Errorf("fencelock: mysqldsn.Open: %w", err)
	}
	connector, err := sqldriver.NewConnector(config)
	if err != nil {
		return nil, nil, fmt.Errorf("fencelock: mysqldsn.Open: %w", err)
	}
	locker, err := mysql.OpenLease(connector, sqlkit.WithOpenDefaults(opts)...)
	if err != nil {
		return nil, nil, err
	}
	db := sql.OpenDB(limitedLogins{connector, config.Timeout + sqlkit.OwnLoginLimit})
	db.SetMaxOpenConns(sqlkit.WorkConnections)
	db.SetMaxIdleConns(sqlkit.WorkConnections)
	db.SetConnMaxLifetime(connLifetime)
	return locker, db, nil
}

// configFor parses dsn, and fills in the defaults of Open.
func configFor(dsn string) (*sqldriver.Config, error) {
	config, err := parseDSN(dsn)
	if err != nil {
		return nil, err
	}
	switch config.Net {
	case "tcp", "tcp4", "tcp6": // DialFunc would replace the registered dialer of another network
		config.DialFunc = sqldial.Dialer{}.DialContext
	}
	if config.Timeout <= 0 {
		config.Timeout = dialTimeout
	}
	for name := range config.Params {
		if autocommitName.MatchString(name) {
			return config, nil
		}
	}
	return config, config.Apply(sqldriver.AddParam("autocommit", "1"))
}

// limitedLogins gives each login a deadline. The driver's timeout covers only the dial, so a server
// that accepts connections and hangs would block a call without a deadline forever.
type limitedLogins struct {
	driver.Connector
	limit time.Duration
}

func (c limitedLogins) Connect(ctx context.Context) (driver.Conn, error) {
	limited, cancel := context.WithTimeout(ctx, c.limit)
	defer cancel()
	conn, err := c.Connector.Connect(limited)
	if err != nil && limited.Err() != nil && ctx.Err() == nil {
		return nil, fmt.Errorf("the login got no answer within %v: %w", c.limit, err)
	}
	return conn, err
}
