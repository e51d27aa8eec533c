package pg_test

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/pg"
)

func TestReadsStayOnThePrimaryAfterARollbackBehindPgpool(t *testing.T) {
	pair := pairWithTables(t)
	ctx, url, primary := long(t), testserver.Pgpool(t, pair), pair.Primary.Strings("SHOW port")[0]
	run := func(statements ...string) func(pgx.Tx) error {
		return func(tx pgx.Tx) error {
			for _, s := range statements {
				if _, err := tx.Exec(ctx, s); err != nil {
					return err
				}
			}
			return nil
		}
	}
	for _, mode := range queryModes {
		pool := connect(t, url, singleConn, noCancel, execMode(mode))
		require.NoError(t, pg.WithFence(ctx, pool, "x", 1, func(tx pgx.Tx) error {
			require.Same(t, assert.AnError, pgx.BeginFunc(ctx, tx, func(pgx.Tx) error { return assert.AnError }))
			require.Equal(t, primary, readSetting(t, tx, "port"), mode)
			require.ErrorContains(t, pgx.BeginFunc(ctx, tx, run("SELECT 1 / 0")), "22012")
			require.Equal(t, primary, readSetting(t, tx, "port"), mode)
			require.NoError(t, run("SAVEPOINT s", "rollback to s", "RELEASE s")(tx))
			require.Equal(t, primary, readSetting(t, tx, "port"), mode)
			require.NoError(t, run("SAVEPOINT s")(tx))
			require.ErrorIs(t, tx.QueryRow(ctx, "Rollback To s").Scan(), pgx.ErrNoRows)
			require.Equal(t, primary, readSetting(t, tx, "port"), mode)
			var batch pgx.Batch
			batch.Queue("ROLLBACK TO s")
			batch.Queue("SELECT current_setting('port')").QueryRow(func(row pgx.Row) error {
				var port string
				require.NoError(t, row.Scan(&port))
				require.Equal(t, primary, port, mode)
				return nil
			})
			require.NoError(t, tx.SendBatch(ctx, &batch).Close())
			require.Equal(t, primary, readSetting(t, tx, "port"), mode)
			require.NoError(t, run("SET TRANSACTION READ ONLY", "SAVEPOINT s", "ROLLBACK TO s")(tx))
			require.Equal(t, primary, readSetting(t, tx, "port"), mode)
			return nil
		}))
	}
}

// cancelAfterRollback ends a ctx as soon as the server has rolled back.
type cancelAfterRollback context.CancelFunc

func (cancelAfterRollback) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	return ctx
}

func (cancel cancelAfterRollback) TraceQueryEnd(_ context.Context, _ *pgx.Conn, data pgx.TraceQueryEndData) {
	if data.CommandTag.String() == "ROLLBACK" {
		cancel()
	}
}

func TestATransactionThatMayReadFromAStandbyDoesNotCommit(t *testing.T) {
	t.Parallel()
	db := database(t)
	inner, cancel := context.WithCancel(t.Context())
	defer cancel()
	pool := connect(t, db.URL(), func(c *pgxpool.Config) { c.ConnConfig.Tracer = cancelAfterRollback(cancel) })
	require.Error(t, pg.WithFence(long(t), pool, "x", 1, func(tx pgx.Tx) error {
		_ = pgx.BeginFunc(inner, tx, func(pgx.Tx) error { return assert.AnError })
		return nil
	}))
	require.Empty(t, db.Strings("SELECT name FROM fencelock_fences"))
}

func TestCheckReadsTheSettingsOfPgpool(t *testing.T) {
	pair := pairWithTables(t)
	for setting, want := range map[string]fencelock.Level{
		"disable_load_balance_on_write = 'transaction'":       fencelock.LevelWarning,
		"disable_load_balance_on_write = 'off'":               fencelock.LevelWarning,
		"disable_load_balance_on_write = 'trans_transaction'": fencelock.LevelOK,
		"disable_load_balance_on_write = 'always'":            fencelock.LevelOK,
		"load_balance_mode = off":                             fencelock.LevelOK,
	} {
		t.Run(setting, func(t *testing.T) {
			t.Parallel()
			pool := connect(t, testserver.Pgpool(t, pair, setting), noCancel)
			testlock.Check(t, open(t, pool, fencelock.Prefix(setting))).Require(t, "pooler", want, "Pgpool-II")
		})
	}
}
