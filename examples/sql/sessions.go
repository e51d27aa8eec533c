package sql

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/schedule"
)

// expireSessions needs no fence, because a late or repeated run deletes only what has expired.
func expireSessions(ctx context.Context, pool *pgxpool.Pool, locker fencelock.Locker) error {
	expire := func(ctx context.Context, due time.Time, _ fencelock.Token) error {
		_, err := pool.Exec(ctx, `DELETE FROM sessions WHERE expires < $1`, due)
		return err // Every logs it, and continues
	}
	return schedule.Every(ctx, locker, "expire-sessions", time.Minute, expire) // until ctx ends
}
