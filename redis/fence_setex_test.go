package redis_test

import (
	"math"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testserver"
)

// requireExpiry requires that key expires after d, less the time that a stalled test can take.
func requireExpiry(t *testing.T, s *testserver.Redis, key string, d time.Duration) {
	t.Helper()
	left := s.Do("PTTL", key)
	require.LessOrEqual(t, left, d.Milliseconds())
	require.Greater(t, left, (d - 5*time.Minute).Milliseconds())
}

func TestSetExWritesAValueThatExpires(t *testing.T) {
	t.Parallel()
	s, ctx := testserver.StartRedis(t), long(t)
	f := newFence(t, dial(t, s.Addr()))
	s.Do("HSET", "data", "field", "SET replaces any type")
	for _, expiration := range []time.Duration{day, math.MaxInt64, time.Hour} {
		require.NoError(t, f.SetEx(ctx, "n", 34, "data", expiration.String(), expiration))
		require.Equal(t, expiration.String(), s.Do("GET", "data"))
		requireExpiry(t, s, "data", expiration)
	}
	require.NoError(t, f.Set(ctx, "n", 34, "data", "kept"))
	require.EqualValues(t, -1, s.Do("PTTL", "data"), "Set removes the expiry")

	require.NoError(t, f.SetEx(ctx, "n", 34, "data", "brief", time.Millisecond))
	eventually(t, func() bool { return s.Do("GET", "data") == nil }, "the key expires")
	stale(t, f.SetEx(ctx, "n", 33, "data", "late", day), 33, 34) // the record outlives the key
}

func TestSetExRoundsDownToMilliseconds(t *testing.T) {
	t.Parallel()
	p := testserver.NewRedisProxy(t, testserver.StartRedis(t).Addr())
	f, sent := newFence(t, dial(t, p.Addr())), p.Record(testserver.Named("EVALSHA"))
	require.NoError(t, f.SetEx(long(t), "n", 1, "data", "x", 2*time.Millisecond-1))
	words := sent.Requests()[0]
	require.Equal(t, []string{"x", "PX", "1"}, words[len(words)-3:])
}

func TestAStaleSetExChangesNeitherTheValueNorItsExpiry(t *testing.T) {
	t.Parallel()
	s, ctx := testserver.StartRedis(t), long(t)
	f := newFence(t, dial(t, s.Addr()))
	require.NoError(t, f.SetEx(ctx, "n", 34, "data", "new", time.Hour))
	require.NoError(t, f.Set(ctx, "n", 34, "lasting", "new"))
	for _, key := range []string{"data", "lasting", "missing"} {
		value, expiry := s.Do("GET", key), s.Do("PEXPIRETIME", key)
		for _, expiration := range []time.Duration{time.Minute, day} {
			stale(t, f.SetEx(ctx, "n", 33, key, "old", expiration), 33, 34)
			stale(t, f.Strict().SetEx(ctx, "n", 34, key, "again", expiration), 34, 35)
			require.Equal(t, value, s.Do("GET", key), key)
			require.Equal(t, expiry, s.Do("PEXPIRETIME", key), key)
		}
	}
}

func TestSetExRefusesBadInputBeforeItSends(t *testing.T) {
	t.Parallel()
	s, ctx := testserver.StartRedis(t), long(t)
	f := newFence(t, dial(t, s.Addr()))
	for _, bad := range []time.Duration{0, goredis.KeepTTL, 3600, time.Millisecond - 1, math.MinInt64} {
		require.ErrorContains(t, f.SetEx(ctx, "n", 1, "data", "x", bad), "at least 1ms", bad)
	}
	require.ErrorContains(t, f.SetEx(ctx, "", 1, "data", "x", day), "empty")
	require.ErrorContains(t, f.SetEx(ctx, "n", 0, "data", "x", day), "tokens are positive")
	for _, value := range []any{nil, []any{"x", "NX"}, []string{"x"}} {
		require.ErrorContains(t, f.SetEx(ctx, "n", 1, "data", value, day), "cannot be sent")
	}
	require.Zero(t, s.Calls("EVALSHA", "EVAL"))
}

func TestARepeatedSetExDoesNotExtendTheExpiry(t *testing.T) {
	t.Parallel()
	// Each command stands for the time that passes before go-redis sends the request again.
	for name, meanwhile := range map[string][]string{
		"the key has aged":    {"PEXPIRE", "data", "3600000"},
		"the key has expired": {"DEL", "data"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, ctx := testserver.StartRedis(t), long(t)
			p := testserver.NewRedisProxy(t, s.Addr())
			f := newFence(t, dial(t, p.Addr()))
			require.NoError(t, f.Set(ctx, "n", 1, "data", "loads the script"))

			first := p.CutReply(testserver.Named("EVALSHA"))
			second := p.Hold(testserver.Named("EVALSHA"))
			wait := burst(1, func(int) error { return f.SetEx(ctx, "n", 1, "data", "x", day) })
			first.Wait()
			second.Wait()
			requireExpiry(t, s, "data", day)
			s.Do(meanwhile...)
			expiry := s.Do("PEXPIRETIME", "data")
			second.Release()
			require.NoError(t, wait())
			require.Equal(t, expiry, s.Do("PEXPIRETIME", "data"))
		})
	}
}
