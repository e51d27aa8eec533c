package redis_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/redis"
)

func TestOverlappingCarts(t *testing.T) {
	t.Parallel()
	server := testserver.StartRedis(t)
	testlock.OverlappingCarts(t, func() fencelock.Locker { return open(t, dial(t, server.Addr())) })
}

// The cart waits for a name on the frozen shard, and has tried a later name on a healthy one.
func TestACartOnAFrozenShardBlocksNoLaterName(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	cluster := testserver.RedisCluster(t)
	frozen := cluster.Node("fencelock/b")
	onHealthyShard := func(start string) string {
		for i := 0; ; i++ {
			if name := fmt.Sprint(start, i); cluster.Node("fencelock/"+name) != frozen {
				return name
			}
		}
	}
	first, last := onHealthyShard("a"), onHealthyShard("c")
	var givenBack atomic.Bool
	l := open(t, dialCluster(t, cluster), fencelock.TTL(time.Hour), fencelock.Observe(func(_ context.Context, e fencelock.Event) {
		if e.Name == last && e.Kind == fencelock.EventRelease {
			givenBack.Store(true)
		}
	}))
	other := open(t, dialCluster(t, cluster))
	testlock.Cycle(t, l, "b") // both clients learn the slots
	testlock.Cycle(t, other, "b")

	frozen.Pause()
	defer frozen.Resume()
	result := make(chan error, 1)
	go func() {
		result <- fencelock.WithLocks(long(t), l, []string{first, "b", last}, func(context.Context, []fencelock.Token) error { return nil })
	}()
	eventually(t, givenBack.Load, "the cart has got the last name, and given it back")
	release(t, testlock.Try(t, other, last))
	frozen.Resume()
	require.NoError(t, <-result)
}

// Each WAIT keeps a connection, so tries side by side would leave none for renewals.
func TestACartWithMinReplicasDoesNotFillThePool(t *testing.T) {
	t.Parallel()
	pair := testserver.RedisPair(t)
	client := dial(t, pair.Primary.Addr(), func(o *goredis.Options) { o.PoolSize = 50 })
	l, names := open(t, client, redis.MinReplicas(1, 10*time.Second), fencelock.TTL(time.Hour)), make([]string, 50)
	for i := range names {
		names[i] = fmt.Sprint(i)
	}
	require.NoError(t, fencelock.WithLocks(long(t), l, names, func(context.Context, []fencelock.Token) error { return nil }))
	require.Less(t, int(client.PoolStats().TotalConns), 10)
}
