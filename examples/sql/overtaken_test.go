package sql

import (
	"context"
	"database/sql"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/mysql"
	"github.com/fencelock/fencelock/pg/pgsql"
)

func TestTheStatementsOfTheFencingPageResetARecordThatHasOvertakenTheTokens(t *testing.T) {
	t.Parallel()
	const name = "invoices/7"
	resets := blocks(t, "../../docs/fencing.md", "sql")
	noWork := func(*sql.Tx) error { return nil }
	for _, c := range []struct {
		server, reset string
		open          func(*testing.T, string) database
		withTxLock    func(context.Context, *sql.DB, string, func(*sql.Tx) error,
			...fencelock.Option) error
		withFence func(context.Context, *sql.DB, string, fencelock.Token, func(*sql.Tx) error,
			...fencelock.Option) error
	}{
		{"PostgreSQL", resets[0], postgresWith, pgsql.WithTxLock, pgsql.WithFence},
		{"MySQL", resets[1], mySQLWith, mysql.WithTxLock, mysql.WithFence},
	} {
		t.Run(c.server, func(t *testing.T) {
			ctx, db := t.Context(), c.open(t, invoices).admin
			require.NoError(t, c.withFence(ctx, db, "other", 9, noWork))
			require.NoError(t, c.withFence(ctx, db, name, 1, noWork)) // etcd's tokens count, too
			for range 3 {
				require.NoError(t, c.withTxLock(ctx, db, name, noWork))
			}
			require.ErrorIs(t, c.withFence(ctx, db, name, 2, noWork), fencelock.ErrStale)

			execute(t, db, c.reset)
			require.NoError(t, c.withFence(ctx, db, name, 3, noWork))
			require.ErrorIs(t, c.withFence(ctx, db, name, 2, noWork), fencelock.ErrStale)
			require.ErrorIs(t, c.withFence(ctx, db, "other", 8, noWork), fencelock.ErrStale)
		})
	}
}
