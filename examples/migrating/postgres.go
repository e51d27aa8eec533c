package migrating

import (
	"context"
	"database/sql"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/pg/pgsql"
)

func pglockNew(ctx context.Context, db *sql.DB, report func(context.Context, fencelock.Token) error) error {
	if err := pgsql.Migrate(ctx, db); err != nil { // once, with your other migrations
		return err
	}
	locker, err := pgsql.NewLease(db)
	if err != nil {
		return err
	}
	return fencelock.WithLock(ctx, locker, "report", report)
}
