//go:build linux

// docs/postgres.md quotes this file.

package failover

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/pg"
	"github.com/fencelock/fencelock/sqldial"
)

const postgresTTL = 45 * time.Second // at least three times as long as your failover

func openPostgres(ctx context.Context, url string) (*pg.Locker, *pgxpool.Pool, error) {
	config, err := pgxpool.ParseConfig(url)
	if err != nil {
		return nil, nil, err
	}
	config.ConnConfig.DialFunc = sqldial.Dialer{}.DialContext // gives up on a vanished host
	config.ConnConfig.ConnectTimeout = 8 * time.Second        // well below a quarter of the TTL
	config.MaxConns = 8                                       // overrides pool_max_conns
	// The Locker gets its own pool, so that your work cannot starve its renewals.
	locker, err := pg.OpenLease(config, fencelock.TTL(postgresTTL))
	if err != nil {
		return nil, nil, err
	}
	work, err := pgxpool.NewWithConfig(ctx, config)
	if err != nil {
		return nil, nil, errors.Join(err, locker.Close(ctx))
	}
	return locker, work, nil
}
