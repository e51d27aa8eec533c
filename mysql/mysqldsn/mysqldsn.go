// Package mysqldsn opens a Locker and a *sql.DB for MySQL or MariaDB from a DSN. Unlike package
// [mysql], it imports the driver, github.com/go-sql-driver/mysql.
package mysqldsn

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"fmt"
	"strings"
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

// Open returns a Locker from [mysql.OpenLease], and a pool for your queries, [mysql.WithFence] and
// [mysql.WithTxLock]. Both soon find the new primary after a failover, if dsn leads to it.
//
//	locker, db, err := mysqldsn.Open("app:secret@tcp(db.example.com:3306)/shop?tls=true")
//	...
//	defer db.Close()
//	defer locker.Close(context.Background())
//	err = mysql.Migrate(ctx, db) // creates the tables; or run mysql/schema.sql yourself
//
// Like sql.Open, Open sends nothing. TCP connections use [sqldial.Dialer], so a partition of more
// than 5 s can end running statements. These defaults apply unless dsn or opts set another value:
//
//   - timeout is 5 s, also in place of 0. It limits a dial; a whole login may take 15 s more.
//   - autocommit is 1.
//   - The TTL is 45 s. It should be three times as long as your failover.
//
// The pool has up to eight connections; to change that, call its SetMaxOpenConns and
// SetMaxIdleConns. The Locker opens up to eight more, unless you give [mysql.PoolSize].
//
// If a former primary keeps running, the Locker, WithFence and WithTxLock leave it at once. Your
// other writes can fail as read-only until the pool has replaced its connections, which it does
// after a minute. To change that, call its SetConnMaxLifetime.
//
// If the server is silent, [mysql.Locker.Close] keeps trying to release for up to a TTL, so give it
// a deadline if your shutdown has one. It leaves the pool open. A Locker that you never use opens
// no connection.
//
// opts apply only to the Locker. So pass [mysql.TablePrefix] to [mysql.Migrate], WithFence and
// WithTxLock, too, and fencelock.Prefix to the last two.
//
// A dialer from the driver's RegisterDialContext applies only if its network is not "tcp". For a
// tracer, a hook or a fork of the driver, follow the example of mysql.OpenLease instead. Do not
// give the pool to [mysql.NewAdvisory] or [mysql.NewRow], because a short partition would end their
// locks.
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
	config, err := sqldriver.ParseDSN(dsn)
	if err != nil {
		return nil, fmt.Errorf("%w (the form is user:password@tcp(host:3306)/database?a=b)", err)
	}
	if config.Net == "tcp" { // DialFunc would replace the dialer that is registered for another one
		config.DialFunc = sqldial.Dialer{}.DialContext
	}
	config.Timeout = cmp.Or(config.Timeout, dialTimeout)
	for name := range config.Params {
		if strings.HasSuffix(strings.ToLower(name), "autocommit") { // also @@session.AUTOCOMMIT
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
