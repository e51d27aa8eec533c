package sqlkit

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
)

func TestOnlyTheThirdCallOfAHolderWaitsForItsTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		waited := func(pool *int, table, key string, token fencelock.Token) time.Duration {
			start := time.Now()
			leave, err := AwaitTurn(t.Context(), pool, table, key, token)
			require.NoError(t, err)
			t.Cleanup(leave)
			return time.Since(start)
		}
		pool := new(int)
		require.Zero(t, waited(pool, "fences", "x", 1))
		require.Zero(t, waited(pool, "fences", "x", 1))

		require.Zero(t, waited(new(int), "fences", "x", 1))
		require.Zero(t, waited(pool, "other", "x", 1))
		require.Zero(t, waited(pool, "fences", "y", 1))
		require.Zero(t, waited(pool, "fences", "x", 2))

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := AwaitTurn(ctx, pool, "fences", "x", 1)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Equal(t, DefaultIdleTimeout, waited(pool, "fences", "x", 1))
	})
}
