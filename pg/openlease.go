package pg

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/option"
	"github.com/fencelock/fencelock/internal/pgstore"
	"github.com/fencelock/fencelock/internal/sqlkit"
)

// OpenLease is [NewLease] with a pool of its own, so that your queries cannot starve its renewals.
// Use it in production. [Locker.Close] closes that pool, so Status, List and Break fail afterwards.
//
//	locker, err := pg.OpenLease(pool.Config(), fencelock.TTL(45*time.Second))
//
// The pool has a copy of config, with its hosts, dialer, hooks and tracer. If config has no connect
// timeout, the copy gets one of 5 s. The pool opens at most four connections, and closes them once
// they have been idle for two fifths of the TTL in opts. The Locker opens a fifth while somebody waits.
//
// Renewals share the four with the Locker's other requests. So give NewLease a larger pool instead if
// a process takes hundreds of locks a second, or if [WithTxLock] uses the same names.
//
// OpenLease sends nothing. config must come from pgxpool.ParseConfig, or from the Config method of
// a pool that pgxpool.New or NewWithConfig has made. That of a pool of New2 is refused.
func OpenLease(config *pgxpool.Config, opts ...fencelock.Option) (*Locker, error) {
	set, err := lease.Options("pg.OpenLease", option.ForLocker, opts, pgstore.OptionKeys...)
	if err != nil {
		return nil, err
	}
	pool, err := openOwnPool(config, set.TTL)
	if err != nil {
		return nil, fmt.Errorf("fencelock: pg.OpenLease: %w", err)
	}
	l, err := newLocker("OpenLease", pool, opts, leaseDriver)
	if err != nil {
		pool.Close()
		return nil, err
	}
	l.own = pool
	return l, nil
}

// ownConnectTimeout replaces pgxpool's two minutes, for which four logins without an answer would
// block the pool.
const ownConnectTimeout = 5 * time.Second

func openOwnPool(config *pgxpool.Config, ttl time.Duration) (*pgxpool.Pool, error) {
	if !isParsed(config) {
		return nil, errors.New("the config must come from pgxpool.ParseConfig, and not from a literal or a pool of New2")
	}
	config = config.Copy()
	config.MaxConns, config.MinConns, config.MinIdleConns = sqlkit.OwnConnections, 0, 0
	config.MaxConnIdleTime, config.HealthCheckPeriod = sqlkit.OwnIdleTime(ttl), time.Second
	config.ConnConfig.ConnectTimeout = cmp.Or(config.ConnConfig.ConnectTimeout, ownConnectTimeout)
	return pgxpool.NewWithConfig(context.Background(), config)
}

// isParsed reports whether config comes from pgxpool.ParseConfig. pgx panics at any other. ParseConfig
// always sets a DialFunc, and a literal around the result of pgx.ParseConfig has no ConnString.
func isParsed(config *pgxpool.Config) bool {
	return config != nil && config.ConnConfig != nil && config.ConnConfig.DialFunc != nil &&
		config.ConnString() == config.ConnConfig.ConnString()
}
