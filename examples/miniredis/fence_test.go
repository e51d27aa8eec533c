package miniredis

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/redis"
)

func TestSetExAndGetAllRun(t *testing.T) {
	m, client := new(scripts).start(t)
	fence, err := redis.NewFence(client)
	require.NoError(t, err)
	ctx, names := testlock.Long(t), []string{"b", "a"}
	for _, key := range []string{"data", "a"} { // a key that equals a name has its own scripts
		require.NoError(t, fence.SetEx(ctx, "a", 2, key, "x", time.Hour))
		require.ErrorIs(t, fence.SetEx(ctx, "a", 1, key, "late", time.Minute), fencelock.ErrStale)
		require.Equal(t, time.Hour, m.TTL(key))

		values, failure := fence.GetAll(ctx, names, []fencelock.Token{5, 2}, "missing", key, "last")
		require.NoError(t, failure)
		require.Equal(t, []any{nil, "x", nil}, values)

		m.FastForward(time.Hour)
		values, failure = fence.GetAll(ctx, names, []fencelock.Token{5, 2}, key)
		require.NoError(t, failure)
		require.Equal(t, []any{nil}, values)
	}
	_, err = fence.GetAll(ctx, names, []fencelock.Token{4, 3})
	require.Equal(t, &fencelock.StaleError{Name: "b", Have: 4, Want: 5}, err)
	_, err = fence.GetAll(ctx, names, []fencelock.Token{5, 2})
	require.NoError(t, err, "the refused call has admitted no token")
}
