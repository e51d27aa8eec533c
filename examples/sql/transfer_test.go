package sql

import (
	"database/sql"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testlock"
)

func TestTransfersNeitherCreateNorLoseMoney(t *testing.T) {
	t.Parallel()
	ctx, db := testlock.Long(t), openMySQLPage(t)
	execute(t, db, "CREATE TABLE accounts (id bigint PRIMARY KEY, balance bigint NOT NULL)")
	execute(t, db, "INSERT INTO accounts VALUES (9, 100), (10, 100)")

	require.ErrorContains(t, transfer(ctx, db, 9, 9, 30), "two different accounts")
	require.ErrorContains(t, transfer(ctx, db, 9, 10, -1), "positive amount")
	require.ErrorContains(t, transfer(ctx, db, 9, 10, 101), "insufficient funds")
	require.ErrorIs(t, transfer(ctx, db, 9, 11, 30), sql.ErrNoRows)

	for range 20 {
		var both sync.WaitGroup
		both.Go(func() { assert.NoError(t, transfer(ctx, db, 9, 10, 3)) })
		both.Go(func() { assert.NoError(t, transfer(ctx, db, 10, 9, 1)) })
		both.Wait()
	}
	require.Equal(t, 60, queryInt(t, db, "SELECT balance FROM accounts WHERE id = 9"))
	require.Equal(t, 140, queryInt(t, db, "SELECT balance FROM accounts WHERE id = 10"))
}
