package redis_test

import (
	"context"
	"fmt"
	"math"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/redis"
)

// Package internal/test/compat opens what format 1 really wrote, with all shapes of names. The tests in
// this file write such keys themselves, to meet conflicts and faults.

func oldFenceOf(name string) string { return "{" + name + "}:fencelock-fence:fencelock/" }

func TestMigrateKeepsTheGreaterToken(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	client := dial(t, s.Addr())
	fence, err := redis.NewFence(client)
	require.NoError(t, err)
	const huge = math.MaxInt64 - 1 // as a float, it is equal to its neighbours
	ahead := strconv.FormatInt(time.Now().Add(time.Hour).UnixMicro(), 10)
	s.Do("HSET", oldFenceOf("behind"), "claimed", fmt.Sprint(int64(huge)), "written", "9")
	s.Do("HSET", oldFenceOf("ahead"), "claimed", "9", "written", "9")
	s.Do("HSET", "{fencelock/x}:fencelock:", "c", ahead)
	s.Do("SET", "{fencelock/x}:fencelock-token:", ahead)
	require.NoError(t, fence.Admit(t.Context(), "behind", huge-1))
	require.NoError(t, fence.Set(t.Context(), "ahead", 10, "data", "new"))

	m, err := redis.Migrate(t.Context(), client)
	require.NoError(t, err)
	require.Equal(t, redis.Migration{Fences: 1, Counters: 2, Unchanged: 1}, m)
	require.ErrorIs(t, fence.Admit(t.Context(), "behind", huge-1), fencelock.ErrStale)
	require.ErrorIs(t, fence.Strict().Set(t.Context(), "ahead", 10, "data", "again"), fencelock.ErrStale)
	require.EqualValues(t, -1, s.Do("TTL", "fencelock/{behind}:fence:fencelock"), "a fence never expires")
	const day = 24 * 60 * 60
	for _, key := range []string{"fencelock/{fencelock/x}:state:fencelock", "fencelock/{fencelock/x}:token:fencelock"} {
		require.InDelta(t, 8*day, s.Do("TTL", key), day/2, key)
	}

	m, err = redis.Migrate(t.Context(), client)
	require.NoError(t, err)
	require.Equal(t, redis.Migration{Unchanged: 4}, m)
}

func TestMigrateWarnsOfWhatItLeavesAlone(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	s.Do("HSET", "{x}:fencelock-fence:other/", "claimed", "5")
	s.Do("HSET", "{x}:fencelock-fence:fencelock/inner/", "claimed", "5")
	s.Do("RPUSH", oldFenceOf("list"), "data")
	s.Do("HSET", oldFenceOf("text"), "claimed", "many")
	s.Do("HSET", "{fencelock/x}:fencelock:", "t", "0123456789ab,") // tombstones, but no counter
	s.Do("SET", "{order}:blocked", "data")
	m, err := redis.Migrate(t.Context(), dial(t, s.Addr()))
	require.NoError(t, err)
	require.Len(t, m.Warnings, 2)
	require.Regexp(t, `\(2, such as .*\) belong to another prefix`, m.Warnings[0])
	require.Regexp(t, `\(2, such as .*\) contain something other than tokens`, m.Warnings[1])
	require.EqualValues(t, 6, s.Do("DBSIZE"))

	_, err = redis.Migrate(t.Context(), dial(t, s.Addr()), fencelock.TTL(time.Minute))
	require.ErrorContains(t, err, "redis.Migrate")
	_, err = redis.Migrate(t.Context(), nil)
	require.ErrorContains(t, err, "nil")
}

func TestMigrateGoesOnAfterAnInterruptionAndInParallel(t *testing.T) {
	t.Parallel()
	const fences = 2500 // several pages of SCAN
	s := testserver.StartRedis(t)
	s.Do("EVAL", `for i = 1, ARGV[1] do
		redis.call('HSET', '{' .. i .. '}:fencelock-fence:fencelock/', 'claimed', 7)
	end`, "0", fmt.Sprint(fences))
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	proxy := testserver.NewRedisProxy(t, s.Addr())
	proxy.CutReply(func(request []string) bool {
		isLaterPage := request[0] == "scan" && request[1] != "0"
		if isLaterPage {
			cancel()
		}
		return isLaterPage
	})
	m, err := redis.Migrate(ctx, dial(t, proxy.Addr()))
	require.ErrorIs(t, err, context.Canceled)
	require.EqualValues(t, fences+m.Fences, s.Do("DBSIZE"))
	require.Less(t, m.Fences, fences)

	var running sync.WaitGroup
	for range 3 {
		client := dial(t, s.Addr())
		running.Go(func() {
			_, failed := redis.Migrate(t.Context(), client)
			assert.NoError(t, failed)
		})
	}
	running.Wait()
	require.EqualValues(t, 2*fences, s.Do("DBSIZE"))
}

// After a success, the user starts the writers, and a fence without its token admits stale ones.
func TestMigrateFailsIfItCannotWriteAToken(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	s.Do("HSET", oldFenceOf("n"), "claimed", "7")
	s.Do("ACL", "SETUSER", "default", "resetkeys", "~{*") // only the keys of format 1
	m, err := redis.Migrate(long(t), dial(t, s.Addr()))
	require.ErrorContains(t, err, oldFenceOf("n"))
	require.ErrorContains(t, err, "NOPERM")
	require.Zero(t, m)
}

// The cursor of SCAN means nothing to another server.
func TestMigrateFailsIfTheServerIsReplaced(t *testing.T) {
	t.Parallel()
	first, second := testserver.StartRedis(t), testserver.StartRedis(t)
	proxy := testserver.NewRedisProxy(t, first.Addr())
	proxy.CutReply(testserver.Named("scan"))
	client := dial(t, proxy.Addr())
	require.NoError(t, client.Ping(t.Context()).Err())
	proxy.RetargetNew(second.Addr())
	_, err := redis.Migrate(t.Context(), client)
	require.ErrorContains(t, err, "migrate again")
}

func TestMigrateInACluster(t *testing.T) {
	t.Parallel()
	cluster := testserver.RedisCluster(t)
	client := dialCluster(t, cluster)
	const old = "{o1}:fencelock-fence:{app}/"
	cluster.Node(old).Do("HSET", old, "claimed", "7")
	prefix := fencelock.Prefix("{app}/")

	_, err := redis.Migrate(t.Context(), struct{ redis.Client }{client}, prefix)
	require.ErrorContains(t, err, "of the cluster's 16384 hash slots", "a wrapper hides the other masters")

	id, _ := cluster.Nodes[1].Do("CLUSTER", "MYID").(string)
	cluster.Nodes[0].Do("CLUSTER", "SETSLOT", "0", "MIGRATING", id)
	_, err = redis.Migrate(t.Context(), client, prefix)
	require.ErrorContains(t, err, "a hash slot is moving")
	cluster.Nodes[0].Do("CLUSTER", "SETSLOT", "0", "STABLE")

	m, err := redis.Migrate(t.Context(), client, prefix)
	require.NoError(t, err)
	require.Equal(t, 1, m.Fences)
	require.Len(t, m.Warnings, 1)
	require.Contains(t, m.Warnings[0], "moved to the hash slot of the prefix")
	fence, err := redis.NewFence(client, prefix)
	require.NoError(t, err)
	require.ErrorIs(t, fence.Admit(t.Context(), "o1", 6), fencelock.ErrStale)
}
