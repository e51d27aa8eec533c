package pg

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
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

// Open returns a Locker from [OpenLease], and a pool for your queries, [WithFence] and
// [WithTxLock]. Both soon find the new primary after a failover, if url leads to it.
//
//	locker, pool, err := pg.Open(os.Getenv("DATABASE_URL"))
//	...
//	defer pool.Close()
//	defer locker.Close(context.Background())
//	err = pg.Migrate(ctx, pool) // creates the tables; or run pg/schema.sql yourself
//
// Like pgxpool.New, Open takes a URL or keyword/value pairs, and does not wait for the server.
// Connections use [sqldial.Dialer], so a partition of more than 5 s can end running statements.
// These defaults apply unless url or opts set another value:
//
//   - pool_max_conns is 8, or the pool's minimum size if that is greater. The Locker opens up to
//     nine more connections.
//   - connect_timeout is 8 s, also in place of 0.
//   - The TTL is 45 s. It should be three times as long as your failover.
//
// Add target_session_attrs=read-write to url. Otherwise, after a failover, your own queries can
// stay on a former primary that has returned as a standby.
//
// If the server is silent, [Locker.Close] keeps trying to release for up to a TTL, so give it a
// deadline if your shutdown has one. It leaves the pool open, whose own Close can then take 15 s.
// A Locker that you never use opens no connection.
//
// opts apply only to the Locker. So pass [Schema] and [TablePrefix] to [Migrate], WithFence and
// WithTxLock, too, and fencelock.Prefix to the last two.
//
// For a *sql.DB, as GORM and pgsql need, call pgx's stdlib.OpenDB(*pool.Config().ConnConfig), and
// limit its size. Avoid stdlib.OpenDBFromPool, from which pgsql cannot remove a connection to a
// former primary.
//
// For a tracer, a hook or another dialer, follow the example of OpenLease instead. Do not give the
// pool to [NewAdvisory] or [NewRow], because a short partition would end their locks.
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
	config, err := pgxpool.ParseConfig(url)
	if err != nil {
		return nil, withoutURL(err)
	}
	conn := config.ConnConfig
	if strings.Contains(conn.Host, "@") && !strings.HasPrefix(conn.Host, "/") {
		// The host begins with the rest of a password, which a login's error would quote.
		return nil, errors.New("the URL has a second @; in a user name or password, write %40")
	}
	conn.DialFunc = sqldial.Dialer{}.DialContext
	conn.ConnectTimeout = cmp.Or(conn.ConnectTimeout, openConnectTimeout)

	// pgxpool removes its own parameters, so only pgconn shows whether one was given.
	given, err := pgconn.ParseConfig(url)
	if err != nil {
		return nil, withoutURL(err)
	}
	if _, ok := given.RuntimeParams["pool_max_conns"]; !ok {
		config.MaxConns = max(sqlkit.WorkConnections, config.MinConns, config.MinIdleConns)
	}
	return config, nil
}

// withoutURL removes the URL from pgx's error, which cannot always mask a malformed one's password.
func withoutURL(err error) error {
	if e, ok := errors.AsType[*pgconn.ParseConfigError](err); ok {
		e.ConnString = "the URL"
	}
	return err
}
