package recipetest

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/pg/pgsql"
)

// InTxLock returns the Wrapper for an adapter that makes the function of pgsql.WithTxLock. That
// function must insert a row into the table invoices, and then return work(ctx).
func InTxLock(t *testing.T, db *sql.DB, adapt func(context.Context, Work) func(*sql.Tx) error) Wrapper {
	count := func(query string) (n int) {
		require.NoError(t, db.QueryRowContext(t.Context(), query).Scan(&n))
		return n
	}
	return Wrapper{
		Call: func(ctx context.Context, work Work) error {
			// The default timeout would hide a transaction that was left open.
			return pgsql.WithTxLock(ctx, db, "invoices", adapt(ctx, work), pgsql.IdleTimeout(time.Hour))
		},
		Results: func() int { return count("SELECT count(*) FROM invoices") },
		Lose: func() {
			require.Equal(t, 1, count(`SELECT count(pg_terminate_backend(pid, 10000)) FROM pg_stat_activity
				WHERE datname = current_database() AND state = 'idle in transaction'`))
		},
		Unaware: true,
	}
}
