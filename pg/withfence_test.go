package pg_test

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/testpg"
	"github.com/fencelock/fencelock/internal/testserver"
	"github.com/fencelock/fencelock/pg"
)

var pgxClient = testpg.Client{
	Open:         openWithFence,
	Serializable: pg.Isolation(pgx.Serializable),
	Pooler:       "&default_query_exec_mode=exec", // for the statements of the test
}

func init() { pgxClient.RegisterWorker() }

func openWithFence(url string) (testpg.WithFence, func(), error) {
	pool, err := pgxpool.New(context.Background(), url+"&pool_max_conns=1")
	if err != nil {
		return nil, nil, err
	}
	return func(ctx context.Context, name string, token fencelock.Token, fn func(testpg.Query) error, opts ...fencelock.Option) error {
		return pg.WithFence(ctx, pool, name, token, func(tx pgx.Tx) error {
			return fn(func(text string) (value string, err error) {
				rows, _ := tx.Query(ctx, text) // ForEachRow returns the error
				_, err = pgx.ForEachRow(rows, []any{&value}, func() error { return nil })
				return value, err
			})
		}, opts...)
	}, pool.Close, nil
}

func TestWithFence(t *testing.T) {
	t.Parallel()
	testpg.RunWithFence(t, pgxClient)
}

func TestWithFenceChecksWhatPgxWouldNot(t *testing.T) {
	t.Parallel()
	ctx, db := t.Context(), testserver.SharedPostgres(t).NewDatabase(t)
	pool, err := pgxpool.New(ctx, db.URL())
	require.NoError(t, err)
	defer pool.Close()
	require.NoError(t, pg.Migrate(ctx, pool))
	nested := func(tx pgx.Tx) error { return pgx.BeginFunc(ctx, tx, func(pgx.Tx) error { return nil }) }

	require.NoError(t, pg.WithFence(ctx, pool, "x", 1, nested))
	require.ErrorContains(t, pg.WithFence(ctx, pool, "x", 1, func(tx pgx.Tx) error { return tx.Commit(ctx) }), "may have committed")
	require.ErrorContains(t, pg.WithFence(ctx, pool, "x", 1, nested, pg.Isolation("serializable; SELECT 1")), "no isolation level")
	require.ErrorContains(t, pg.WithFence(ctx, nil, "x", 1, nested), "nil")
	require.ErrorContains(t, pg.WithFence(ctx, pool, "x", 1, nil), "nil")
}
