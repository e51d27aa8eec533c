package redis_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/testserver"
)

func TestDoSpreadsASingleSliceAsEvalDoes(t *testing.T) {
	t.Parallel()
	client := dial(t, testserver.StartRedis(t).Addr())
	f := newFence(t, client)
	const script = "return ARGV"
	for _, arg := range []any{[]string{"a", "b"}, []any{"a", 2, []byte("c")}, []string{}, []any(nil), []byte("ab")} {
		want, err := client.Eval(long(t), script, nil, arg).Result()
		require.NoError(t, err)
		got, err := f.Do(long(t), "n", 1, script, nil, arg)
		require.NoError(t, err)
		require.Equal(t, want, got)
	}

	list := []string{"a", "b"}
	for _, args := range [][]any{{list, "c"}, {[]any{list}}} {
		_, err := f.Do(long(t), "n", 1, script, nil, args...)
		require.ErrorContains(t, err, "[]string cannot be sent")
	}
	require.ErrorContains(t, f.Set(long(t), "n", 1, "data", list), "[]string cannot be sent")
}
