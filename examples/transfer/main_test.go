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

// Each account pays each account, itself included, so all balances end where they began.
func TestManyTransfersShareASmallPool(t *testing.T) {
	ctx, db := testlock.Long(t), testserver.StartPostgres(t)
	pool, err := pgxpool.New(ctx, db.URL()+"&pool_max_conns=4")
	require.NoError(t, err)
	defer pool.Close()
	require.NoError(t, setUp(ctx, pool))
	var all sync.WaitGroup
	for i := range 10 * accounts * accounts {
		all.Go(func() { assert.NoError(t, transfer(ctx, pool, i%accounts, i/accounts%accounts, 1)) })
	}
	all.Wait()
	require.Empty(t, db.Strings("SELECT id FROM example_accounts WHERE balance <> $1", openingBalance))
}
