package redis_test

import (
	"context"
	"fmt"
	"hash/crc32"
	"math"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/redisnode"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/redis"
)

func TestRetentionCountsFromTheLastToken(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	hour, key := redis.Retention(time.Hour), stateOf("fencelock/n")
	l, other := open(t, dial(t, s.Addr()), hour, fencelock.TTL(day)), open(t, dial(t, s.Addr()), hour, fencelock.TTL(day))
	stays := func(key string, d time.Duration) {
		t.Helper()
		require.InDelta(t, d.Milliseconds(), s.Do("PTTL", key), 60_000)
	}
	lock := acquire(t, l, "n")
	stays(key, time.Hour)
	for _, held := range []time.Duration{30 * time.Minute, 2 * time.Hour} { // the second outlasts the state
		got := wants(t, s, other, "n")
		stepClock(t, s, held)
		eventually(t, func() bool { return queued(s, "fencelock/n") == 1 }, "the queue has expired, and the waiter is back")
		release(t, lock)
		next := receive(t, got)
		require.Greater(t, next.Token(), lock.Token())
		stays(key, time.Hour)
		lock, l, other = next, other, l
	}
	stepClock(t, s, 2*time.Hour)
	release(t, lock)
	stays(key, time.Hour)
	stepClock(t, s, 30*time.Minute)
	cycle(t, l, "n", fencelock.Shared())
	stays(key, time.Hour)

	ahead := fencelock.Token(serverMicros(t, s) + (5 * time.Hour).Microseconds())
	cycle(t, l, "n", fencelock.MinToken(ahead))
	last := cycle(t, l, "n", fencelock.Shared())
	stays(key, 6*time.Hour)
	stepClock(t, s, 7*time.Hour)
	require.Equal(t, int64(0), s.Do("EXISTS", key))
	require.Greater(t, cycle(t, l, "n"), last)

	for _, d := range []time.Duration{time.Hour, math.MaxInt64} {
		tokens, err := redis.NewTokens(dial(t, s.Addr()), redis.Retention(d))
		require.NoError(t, err)
		_, err = tokens.Next(long(t), "n")
		require.NoError(t, err)
		stays(tokenOf("n"), d)
		cycle(t, open(t, dial(t, s.Addr()), redis.Retention(d)), "n")
		stays(key, d)
	}
}

func TestOptionsAreRefusedWhereTheyMeanNothing(t *testing.T) {
	t.Parallel()
	client := dial(t, testserver.SharedRedis(t).Addr())
	for _, d := range []time.Duration{-1, 0, 7, time.Minute - 1} {
		_, err := redis.New(client, redis.Retention(d))
		require.ErrorContains(t, err, "Retention")
		_, err = redis.NewTokens(client, redis.Retention(d))
		require.ErrorContains(t, err, "Retention")
	}
	_, err := redis.NewFence(client, redis.Retention(day))
	require.ErrorContains(t, err, "Retention")
	_, err = redis.NewFence(client, prunable, redis.RequireHashTags())
	require.ErrorContains(t, err, "Prunable")
	_, err = redis.New(client, prunable)
	require.ErrorContains(t, err, "Prunable")
	_, err = redis.New(client, redis.RequireHashTags())
	require.ErrorContains(t, err, "RequireHashTags")
}

// shards stands for a sharding proxy with hash tags: it runs a script where its first key is.
type shards struct {
	redis.Client
	servers []*goredis.Client
}

func (s shards) of(key string) *goredis.Client {
	return s.servers[int(crc32.ChecksumIEEE([]byte(redisnode.Hashed(key))))%len(s.servers)]
}

func (s shards) Process(ctx context.Context, cmd goredis.Cmder) error {
	if args := cmd.Args(); len(args) > 3 {
		return s.of(args[3].(string)).Process(ctx, cmd)
	}
	return s.servers[0].Process(ctx, cmd)
}

func TestBehindAShardingProxyAWriteIsRefusedOrCanBeRead(t *testing.T) {
	t.Parallel()
	proxy := shards{servers: []*goredis.Client{dial(t, testserver.StartRedis(t).Addr()), dial(t, testserver.StartRedis(t).Addr())}}
	f, ctx := newFence(t, proxy, redis.RequireHashTags()), long(t)
	for i := range 20 {
		name := fmt.Sprint("order:", i)
		require.ErrorContains(t, f.Set(ctx, name, 1, name+":total", "x"), "{"+name+"}:data")
		key := "{" + name + "}:total"
		require.NoError(t, f.Set(ctx, name, 1, key, "x"))
		require.Equal(t, "x", proxy.of(key).Get(ctx, key).Val())
	}

	// A proxy has its own hash function, so the same slot is not enough.
	twin := 0
	for redisnode.Slot(fmt.Sprint(twin)) != redisnode.Slot("n") {
		twin++
	}
	_, err := f.Strict().Do(ctx, "n", 1, `return 1`, []string{"{n}:a", fmt.Sprintf("{%d}:b", twin)})
	require.ErrorContains(t, err, "hash tag")
}

// docs/redis.md gives these figures.
func TestMemoryOfAName(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	for _, c := range []struct{ names, grants, most int }{{20_000, 1, 400}, {1000, 32, 1200}} {
		s := testserver.StartRedis(t)
		l := open(t, dial(t, s.Addr()))
		cycle(t, l, "loads the scripts")
		before := s.UsedMemory()
		for i := range c.names * c.grants {
			require.NoError(t, testlock.Once(t.Context(), l, fmt.Sprintf("order:%08d", i%c.names)))
		}
		withFloors, keys := s.UsedMemory(), floors(s)
		s.Do(append([]string{"DEL"}, keys...)...)
		each := (s.UsedMemory() - before) / c.names
		t.Logf("after %d grants: %d bytes, and %d for a floor", c.grants, each, (withFloors-s.UsedMemory())/len(keys))
		require.Less(t, each, c.most)
	}
}

// docs/redis.md gives this figure.
func TestMemoryOfAFence(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	const names = 5000
	for kind, opts := range map[string][]fencelock.Option{"by default": nil, "prunable": {prunable}} {
		s := testserver.StartRedis(t)
		f, ctx := newFence(t, dial(t, s.Addr()), opts...), t.Context()
		require.NoError(t, f.Set(ctx, "loads the script", 1, "data", "x"))
		before := s.UsedMemory()
		for i := range names {
			require.NoError(t, f.Set(ctx, fmt.Sprintf("order:%08d", i), 1_800_000_000_000_000, "data", "x"))
		}
		atFirst := (s.UsedMemory() - before) / names
		stepClock(t, s, 6*time.Minute)
		eventually(t, func() bool { return s.Do("DBSIZE") == int64(names+2) }, "only the fences and the data are left")
		each := (s.UsedMemory() - before) / names
		t.Logf("%s: %d bytes, and %d after 5 minutes", kind, atFirst, each)
		require.Less(t, each, 300)
	}
}
