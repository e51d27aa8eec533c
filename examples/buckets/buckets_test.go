package buckets

import (
	"context"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/mem"
	"github.com/fencelock/fencelock/redis"
	"github.com/fencelock/fencelock/redlock"
)

// neighbour is an order in the bucket of order 7.
const neighbour = 7 + 4096

func connect(t *testing.T) *goredis.Client {
	client := goredis.NewClient(&goredis.Options{Addr: testserver.StartRedis(t).Addr()})
	t.Cleanup(func() { client.Close() })
	return client
}

// newFence returns a fence that refuses keys with another hash tag, as it does on a cluster.
func newFence(t *testing.T, client *goredis.Client) *redis.Fence {
	fence, err := redis.NewFence(client, redis.RequireHashTags())
	require.NoError(t, err)
	return fence
}

func newMem(t *testing.T, server *mem.Server) *mem.Locker {
	locker, err := mem.New(server)
	require.NoError(t, err)
	t.Cleanup(func() { locker.Close(context.Background()) })
	return locker
}

func TestRecordsDoNotGrowWithTheOrders(t *testing.T) {
	t.Parallel()
	ctx, data := t.Context(), connect(t)
	nodes := []goredis.UniversalClient{data, connect(t), connect(t)}
	locker, err := redlock.New(nodes)
	require.NoError(t, err)
	fence := newFence(t, data)
	const orders = 100
	for i := range uint64(orders) {
		require.NoError(t, add(ctx, locker, fence, 7+i*4096, 10))
	}
	require.NoError(t, locker.Close(ctx))

	require.Len(t, data.Keys(ctx, "{*}:*:total").Val(), orders)
	require.Equal(t, "10", data.Get(ctx, totalKey(neighbour)).Val())
	for _, node := range nodes {
		lasting := 0
		for _, key := range node.Keys(ctx, "fencelock/*").Val() {
			if ttl := node.TTL(ctx, key).Val(); ttl == -1 || ttl > time.Hour { // -1: no TTL
				lasting++
			}
		}
		require.Positive(t, lasting)
		require.Less(t, lasting, 5)
	}
}

func TestTheFenceOfABucketProtectsAllItsOrdersUntilItIsDeleted(t *testing.T) {
	t.Parallel()
	ctx, data, locks := t.Context(), connect(t), mem.NewServer()
	fence := newFence(t, data)
	paused, err := newMem(t, locks).Acquire(ctx, bucket(7))
	require.NoError(t, err)
	lateWrite := func() error { return fence.Set(ctx, bucket(7), paused.Token(), totalKey(7), 1) }
	locks.Expire(bucket(7))

	require.NoError(t, add(ctx, newMem(t, locks), fence, neighbour, 10))
	require.ErrorIs(t, lateWrite(), fencelock.ErrStale)

	require.EqualValues(t, 1, data.Del(ctx, "fencelock/{"+bucket(7)+"}:fence:fencelock").Val())
	require.NoError(t, lateWrite())
}

func TestOrdersOfOneBucketAreInEachOthersWay(t *testing.T) {
	t.Parallel()
	ctx, locks := t.Context(), mem.NewServer()
	locker, other := newMem(t, locks), newMem(t, locks)
	work := func(context.Context, fencelock.Token) error { return nil }

	err := fencelock.WithLocks(ctx, locker, []string{bucket(7), bucket(neighbour)},
		func(context.Context, []fencelock.Token) error { return nil })
	require.ErrorContains(t, err, "is given twice")

	err = fencelock.WithLock(ctx, locker, bucket(7), func(ctx context.Context, _ fencelock.Token) error {
		_, failure := other.TryAcquire(ctx, bucket(neighbour))
		require.ErrorIs(t, failure, fencelock.ErrHeld)
		return fencelock.WithLock(ctx, locker, bucket(neighbour), work)
	})
	require.ErrorContains(t, err, "inside another WithLock for the same lock")

	require.NoError(t, fencelock.WithLock(ctx, locker, bucket(7), work, fencelock.MinHold(time.Hour)))
	require.ErrorIs(t, fencelock.WithLock(ctx, other, bucket(neighbour), work, fencelock.Wait(0)), fencelock.ErrHeld)
}
