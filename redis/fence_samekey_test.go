package redis_test

import (
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/redis"
	"github.com/fencelock/fencelock/redlock"
)

func TestAKeyMayEqualItsName(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	f, ctx := newFence(t, dial(t, s.Addr())), long(t)
	token := acquire(t, open(t, dial(t, s.Addr())), "n").Token()
	require.ErrorIs(t, f.Get(ctx, "n", token, "n").Err(), goredis.Nil)

	id, now := strings.Repeat("a", 32), token.String()
	for _, value := range []string{"", "7:10:20", "kept:1:2", id + ":1798540000:1798543600", "user:" + now + ":" + now} {
		s.Do("SET", "n", value, "EX", "600")
		require.Equal(t, value, f.Get(ctx, "n", token, "n").Val())
		require.NoError(t, f.Set(ctx, "n", token, "n", value), value)
		require.NoError(t, f.SetEx(ctx, "n", token, "n", value, time.Hour), value)
		values, err := f.GetAll(ctx, []string{"a", "n"}, []fencelock.Token{1, token}, "a", "n")
		require.NoError(t, err)
		require.Equal(t, []any{nil, value}, values)
	}
	s.Do("SET", "n", s.Do("GET", "fencelock/n").(string))
	require.NoError(t, f.Set(ctx, "n", token, "n", "x"), "without a TTL, it is no lock")
	require.ErrorIs(t, f.Set(ctx, "n", token-1, "n", "late"), fencelock.ErrStale)

	for range 2 { // the second call finds a hash with a TTL
		_, err := f.Do(ctx, "h", 1, `redis.call('HINCRBY', KEYS[1], 'n', 1) return redis.call('EXPIRE', KEYS[1], 600)`, []string{"h"})
		require.NoError(t, err)
	}
	require.Equal(t, "2", s.Do("HGET", "h", "n"))
	require.NoError(t, f.Update(ctx, "n", token, addOne("n")))
}

func TestALockAtTheKeyIsNeitherReadNorOverwritten(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	f, ctx := newFence(t, dial(t, s.Addr())), long(t)
	l := open(t, dial(t, s.Addr()), fencelock.Prefix(""))
	nodes := []goredis.UniversalClient{dial(t, s.Addr())}
	quorum, err := redlock.New(nodes, fencelock.Prefix(""), redlock.NodeTimeout(20*time.Second))
	require.NoError(t, err)
	defer quorum.Close(ctx)

	acquire(t, l, "held")
	acquire(t, l, "shared", fencelock.Shared())
	cycle(t, l, "kept", fencelock.MinHold(time.Hour))
	_, err = quorum.Acquire(ctx, "redlock")
	require.NoError(t, err)
	for _, name := range []string{"held", "shared", "kept", "redlock"} {
		require.ErrorContains(t, f.Get(ctx, name, 1, name).Err(), "empty prefix", name)
		require.ErrorContains(t, f.Set(ctx, name, 1, name, "x"), "empty prefix", name)
		require.ErrorContains(t, f.SetEx(ctx, name, 1, name, "x", time.Hour), "empty prefix", name)
		_, err = f.GetAll(ctx, []string{"a", name}, []fencelock.Token{1, 1}, "count", name)
		require.ErrorContains(t, err, "empty prefix", name)
		_, err = f.DoAll(ctx, []string{"a", name}, []fencelock.Token{1, 1}, countUp, []string{"count", name})
		require.ErrorContains(t, err, "empty prefix", name)
		err = f.Update(ctx, name, 1, func(tx *redis.Tx) error { tx.Del(name); return nil })
		require.ErrorContains(t, err, "empty prefix", name)
		require.Positive(t, s.Do("PTTL", name), name)
	}
	require.Nil(t, s.Do("GET", "count"))
}
