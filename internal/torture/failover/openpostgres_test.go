//go:build linux

// docs/postgres.md quotes this file.

package failover

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/pg"
	"github.com/fencelock/fencelock/sqldial"
)

const postgresTTL = 45 * time.Second // at least three times as long as your failover

func openPostgres(ctx context.Context, url string) (
	locker *pg.Locker, work, locks *pgxpool.Pool, err error) {
	config, err := pgxpool.ParseConfig(url)
	if err != nil {
		return nil, nil, nil, err
	}
	config.ConnConfig.DialFunc = sqldial.Dialer{}.DialContext // gives up on a vanished host
	config.ConnConfig.ConnectTimeout = 5 * time.Second        // below a quarter of the TTL
	config.MaxConns = 8                                       // overrides pool_max_conns
	if work, err = pgxpool.NewWithConfig(ctx, config); err != nil {
		return nil, nil, nil, err
	}
	// The Locker has its own pool, so that your work cannot starve its renewals.
	config = config.Copy()
	config.MaxConns, config.MinConns, config.MinIdleConns = 4, 0, 0
	// Idle connections can die silently, so close them early.
	config.MaxConnIdleTime, config.HealthCheckPeriod = postgresTTL*2/5, time.Second
	if locks, err = pgxpool.NewWithConfig(ctx, config); err != nil {
		work.Close()
		return nil, nil, nil, err
	}
	locker, err = pg.NewLease(locks, fencelock.TTL(postgresTTL))
	return locker, work, locks, err
}
