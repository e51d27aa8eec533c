package redis_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testserver"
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

func TestTheScriptOfDoMayEndWithAComment(t *testing.T) {
	t.Parallel()
	f := newFence(t, dial(t, testserver.StartRedis(t).Addr()))
	got, err := f.Do(long(t), "n", 1, "return 7 -- no newline follows", []string{"data"})
	require.NoError(t, err)
	require.EqualValues(t, 7, got)
}

func TestAnErrorOfDoHasTheLineOfTheUsersScript(t *testing.T) {
	t.Parallel()
	f := newFence(t, dial(t, testserver.StartRedis(t).Addr()))
	for _, key := range []string{"data", "n"} { // a key that equals the name adds notlock.lua
		_, err := f.Do(long(t), "n", 1, "local n\nreturn n + 1", []string{key})
		require.ErrorContains(t, err, "user_script:2:")
	}
}
