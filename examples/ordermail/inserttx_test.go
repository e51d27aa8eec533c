package ordermail

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/riverqueue/river"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/pg"
)

// The pgx.Tx of WithTxLock and WithFence is our own type, and not the one that River expects.
func TestInsertTxWorksInOurTransactions(t *testing.T) {
	t.Parallel()
	for name, inTx := range map[string]func(context.Context, *shop, func(pgx.Tx) error) error{
		"WithTxLock": func(ctx context.Context, s *shop, fn func(pgx.Tx) error) error {
			return pg.WithTxLock(ctx, s.pool, "name", fn)
		},
		"WithFence": func(ctx context.Context, s *shop, fn func(pgx.Tx) error) error {
			return pg.WithFence(ctx, s.pool, "name", 1, fn)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx, s := testlock.Long(t), newShop(t)
			insert := func(tx pgx.Tx, order string) (skipped bool) {
				unique := &river.InsertOpts{UniqueOpts: river.UniqueOpts{ByArgs: true}}
				// One client would notify at most every 100 ms.
				result, err := s.replica(accept).InsertTx(ctx, tx, email{Order: order}, unique)
				require.NoError(t, err)
				return result.UniqueSkippedAsDuplicate
			}
			listener, err := pgx.Connect(ctx, s.url)
			require.NoError(t, err)
			defer listener.Close(ctx)
			_, err = listener.Exec(ctx, `LISTEN "public.river_insert"`)
			require.NoError(t, err)

			require.ErrorIs(t, inTx(ctx, s, func(tx pgx.Tx) error {
				insert(tx, "rolled back")
				return assert.AnError
			}), assert.AnError)
			require.NoError(t, inTx(ctx, s, func(tx pgx.Tx) error {
				require.False(t, insert(tx, "kept"))
				require.True(t, insert(tx, "kept"))
				require.ErrorIs(t, pgx.BeginFunc(ctx, tx, func(savepoint pgx.Tx) error {
					insert(savepoint, "rolled back to a savepoint")
					return assert.AnError
				}), assert.AnError)
				require.Zero(t, s.count("river_job"))
				return pgx.BeginFunc(ctx, tx, func(savepoint pgx.Tx) error {
					insert(savepoint, "kept in a savepoint")
					return nil
				})
			}))

			_, err = listener.WaitForNotification(ctx)
			require.NoError(t, err)
			require.Equal(t, 2, s.count("river_job"))
			require.Equal(t, 2, s.count("river_job WHERE args->>'order' LIKE 'kept%'"))
		})
	}
}
