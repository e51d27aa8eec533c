package main

import (
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/testlock"
	"github.com/fencelock/fencelock/internal/testserver"
)

func TestConcurrentTransfersKeepTheSum(t *testing.T) {
	db := testserver.StartPostgres(t)
	var copies sync.WaitGroup
	for range 4 {
		copies.Go(func() {
			sum, err := run(t.Context(), db.URL())
			assert.NoError(t, err)
			assert.EqualValues(t, accounts*openingBalance, sum)
		})
	}
	copies.Wait()
	assert.NotEmpty(t, db.Strings("SELECT id FROM example_accounts WHERE balance <> $1", openingBalance), "money has moved")
}

// Each account pays each other account, so all balances end where they began.
func TestManyTransfersShareASmallPool(t *testing.T) {
	ctx, db := testlock.Long(t), testserver.StartPostgres(t)
	pool, err := pgxpool.New(ctx, db.URL()+"&pool_max_conns=4")
	require.NoError(t, err)
	defer pool.Close()
	require.NoError(t, setUp(ctx, pool))
	var all sync.WaitGroup
	for i := range int64(10 * accounts * accounts) {
		if from, to := i%accounts, i/accounts%accounts; from != to {
			all.Go(func() { assert.NoError(t, transfer(ctx, pool, from, to, 1)) })
		}
	}
	all.Wait()
	require.ErrorIs(t, transfer(ctx, pool, 1, 1, 30), errSameAccount)
	require.ErrorIs(t, transfer(ctx, pool, 1, 2, -30), errBadAmount)
	require.Empty(t, db.Strings("SELECT id FROM example_accounts WHERE balance <> $1", openingBalance))
}
