package sql

import (
	"context"
	"database/sql"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/fencelock/fencelock/jobtest"
	"github.com/fencelock/fencelock/pg/pgsql"
)

// docs/testing.md shows this function.
func openPostgresDB(p *jobtest.Process, url string) (*sql.DB, error) {
	config, err := pgx.ParseConfig(url)
	if err != nil {
		return nil, err
	}
	config.DialFunc = p.DialContext
	return stdlib.OpenDB(*config), nil
}

func TestACounterOnDatabaseSQLSurvivesEveryPause(t *testing.T) {
	t.Parallel()
	skipIfShort(t)
	d := postgresWith(t, "CREATE TABLE counter AS SELECT 0 AS n")
	increment := func(ctx context.Context, p *jobtest.Process) error {
		db, err := openPostgresDB(p, d.address+fewerRequests)
		if err != nil {
			return err
		}
		defer db.Close()
		return pgsql.WithTxLock(ctx, db, "counter", func(tx *sql.Tx) error {
			var n int
			if err := tx.QueryRowContext(ctx, "SELECT n FROM counter").Scan(&n); err != nil {
				return err
			}
			_, err := tx.ExecContext(ctx, "UPDATE counter SET n = $1", n+1)
			return err
		})
	}
	d.run(t, "UPDATE counter SET n = 0", "SELECT n FROM counter", increment)
}
