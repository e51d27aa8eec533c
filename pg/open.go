package pg

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/sqlkit"
	"github.com/fencelock/fencelock/sqldial"
)

// openConnectTimeout covers a login with TLS and a password if each reply takes 1 s. It must stay
// well below a quarter of the TTL.
const openConnectTimeout = 8 * time.Second

// Open returns a Locker, and a pool for your queries, [WithFence] and [WithTxLock]. Both find the
// new primary after a failover, if url leads to it and has target_session_attrs=read-write.
//
//	locker, pool, err := pg.Open(os.Getenv("DATABASE_URL"))
//	...
//	defer pool.Close()
//	defer locker.Close(context.Background())
//	err = pg.Migrate(ctx, pool) // creates the tables
//
// opts are those of [OpenLease], and apply only to the Locker. So pass [Schema], [TablePrefix] and
// fencelock.Prefix to the other calls that take them, too. The default TTL is 45 s, which outlasts
// a failover of 15 s. In an outage, the Locker's Close can take a whole TTL, so give it a deadline
// if your shutdown has one.
//
// url is a URL or keyword/value pairs, as for pgxpool.New. By default, connect_timeout is 8 s, also
// in place of 0, pool_max_conns is 8, and the Locker opens up to nine more connections.
//
// Open does not wait for the server, so it fails only for a bad url or option. Percent-encode a
// URL's user, password and database. Open refuses a bare @ there, to keep passwords out of errors.
//
// Connections use [sqldial.Dialer], so a partition of over 5 s can end them. Therefore do not give
// the pool to [NewAdvisory] or [NewRow]. For a tracer or a hook, follow the example of [OpenLease].
//
// For a *sql.DB, call stdlib.OpenDB(*pool.Config().ConnConfig), and limit it with SetMaxOpenConns
// and SetMaxIdleConns. One from stdlib.OpenDBFromPool can stay on a former primary.
func Open(url string, opts ...fencelock.Option) (*Locker, *pgxpool.Pool, error) {
	config, err := configFor(url)
	if err != nil {
		return nil, nil, fmt.Errorf("fencelock: pg.Open: %w", err)
	}
	locker, err := OpenLease(config, sqlkit.WithOpenDefaults(opts)...)
	if err != nil {
		return nil, nil, err
	}
	pool, err := pgxpool.NewWithConfig(context.Background(), config)
	if err != nil {
		_ = locker.Close(context.Background()) // it has no connection yet
		return nil, nil, fmt.Errorf("fencelock: pg.Open: %w", err)
	}
	return locker, pool, nil
}

// configFor parses url, and fills in the defaults of Open.
func configFor(url string) (*pgxpool.Config, error) {
	config, err := parseAddress(url)
	if err != nil {
		return nil, err
	}
	conn := config.ConnConfig
	conn.DialFunc = sqldial.Dialer{}.DialContext
	conn.ConnectTimeout = cmp.Or(conn.ConnectTimeout, openConnectTimeout)

	// pgxpool removes its own parameters, so only pgconn shows whether one was given.
	given, err := pgconn.ParseConfig(url)
	if err != nil {
		return nil, withoutPassword(url, err)
	}
	if _, ok := given.RuntimeParams["pool_max_conns"]; !ok {
		config.MaxConns = max(sqlkit.WorkConnections, config.MinConns, config.MinIdleConns)
	}
	return config, nil
}
