package sql

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/schedule"
)

// expireSessions needs no fence, because a late or repeated run deletes only what has expired.
//
// It does not take the lock of each session. So its margin must outlast a job that has found a
// session valid and then extends it. Expired rows stay for that long, so each reader must check
// the column expires.
func expireSessions(ctx context.Context, pool *pgxpool.Pool, locker fencelock.Locker) error {
	expire := func(ctx context.Context, due time.Time, _ fencelock.Token) error {
		cutoff := due.Add(-time.Minute) // spares a session that a request is still extending
		_, err := pool.Exec(ctx, `DELETE FROM sessions WHERE expires < $1`, cutoff)
		return err // Every logs it, and continues
	}
	return schedule.Every(ctx, locker, "expire-sessions", time.Minute, expire) // until ctx ends
}
