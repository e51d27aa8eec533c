package pg_test

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testargs"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/pg"
)

func TestArgumentsOfTheLockersMayBeReused(t *testing.T) {
	t.Parallel()
	url := database(t).URL()
	for style, newLocker := range styles {
		t.Run(style, func(t *testing.T) {
			testargs.RunLocker(t, func(opts ...fencelock.Option) testargs.Locker {
				l, err := newLocker(connect(t, url), opts...)
				return testlock.Open(t, l, err)
			})
		})
	}
}

func TestArgumentsOfFencesAndTokenSourcesMayBeReused(t *testing.T) {
	t.Parallel()
	pool, noPrefix := connect(t, database(t).URL()), fencelock.Prefix("")
	testargs.RunFence(t, testargs.Name(), inTxFence{pool}.Admit)
	testargs.RunFence(t, testargs.Name(), func(ctx context.Context, name string, token fencelock.Token) error {
		return pg.WithFence(ctx, pool, name, token, func(pgx.Tx) error { return nil }, noPrefix)
	})
	source, err := pg.NewTokens(pool, noPrefix)
	require.NoError(t, err)
	testargs.RunTokens(t, source)
	source, err = pg.NewOptimisticTokens(pool, noPrefix)
	require.NoError(t, err)
	testargs.RunTokens(t, source)
}

func TestArgumentsOfCallsInATransactionMayBeReused(t *testing.T) {
	t.Parallel()
	pool := connect(t, database(t).URL())
	var buf testargs.Buffer
	tx := begin(t, pool)
	_, err := pg.TxLock(t.Context(), tx, "a")
	require.NoError(t, err)
	_, err = pg.TxLock(t.Context(), begin(t, pool), buf.String("a"), fencelock.Wait(0))
	buf.Overwrite()
	testargs.RequireHeld(t, err, "a")

	for range 2 { // the second call finds the query in the statement cache
		err = pg.StaleOrMissing(t.Context(), tx, buf.String("a"), 1, buf.String("SELECT $1::bigint"), 2)
		buf.Overwrite()
		testargs.RequireStale(t, err, "a")
	}
}

func TestArgumentsOfOptionsMayBeReused(t *testing.T) {
	var buf testargs.Buffer
	schema, prefix := pg.Schema(buf.String("shop")), pg.TablePrefix(buf.String("my_"))
	buf.Overwrite()
	ddl, err := pg.DDL(schema, prefix)
	require.NoError(t, err)
	require.Contains(t, ddl, `"shop"."my_locks"`)
}
