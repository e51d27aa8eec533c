package redis_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/testserver"
	"github.com/fencelock/fencelock/redis"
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

// Git for Windows gives the files in a user's vendor folder CRLF line ends, and embed keeps them.
func TestDoRunsTheScriptIfOurFilesHaveCRLF(t *testing.T) {
	original := *redis.FenceLua
	defer func() { *redis.FenceLua = original }()
	*redis.FenceLua = strings.ReplaceAll(original, "\n", "\r\n")

	client := dial(t, testserver.StartRedis(t).Addr())
	require.NoError(t, client.Set(long(t), "balance", 1000, 0).Err())
	const withdraw = "return redis.call('DECRBY', KEYS[1], ARGV[1]) -- ends with a comment"
	_, err := newFence(t, client).Do(long(t), "n", 1, withdraw, []string{"balance"}, 30)
	require.NoError(t, err)
	require.Equal(t, "970", client.Get(long(t), "balance").Val())
}

func TestAnErrorOfDoHasTheLineOfTheUsersScript(t *testing.T) {
	t.Parallel()
	f := newFence(t, dial(t, testserver.StartRedis(t).Addr()))
	for _, key := range []string{"data", "n"} { // a key that equals the name adds notlock.lua
		_, err := f.Do(long(t), "n", 1, "local n\nreturn n + 1", []string{key})
		require.ErrorContains(t, err, "user_script:2:")
	}
}
