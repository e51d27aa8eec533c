package redlock

import (
	"testing"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// The other nodes make a majority, so a search for the node's new primary would only delay the lock.
func TestAReadOnlyNodeCostsNoPassThroughItsPool(t *testing.T) {
	t.Parallel()
	const idle = 80
	replica := testserver.RedisPair(t).Replica
	defer replica.Do("REPLICAOF", "NO", "ONE") // Close waits until each node has taken the release
	var clients []redis.UniversalClient
	for _, s := range []*testserver.Redis{replica, testserver.StartRedis(t), testserver.StartRedis(t)} {
		c := redis.NewClient(&redis.Options{Addr: s.Addr(), PoolSize: idle, MinIdleConns: idle, MaxRetries: -1, ReadTimeout: patience})
		t.Cleanup(func() { _ = c.Close() })
		testlock.Eventually(t, func() bool { return c.PoolStats().IdleConns == idle }, "the pool is ready")
		clients = append(clients, c)
	}
	l, err := New(clients, NodeTimeout(generous))
	testlock.Acquire(t, testlock.Open(t, l, err), "n")
	require.Less(t, replica.Calls("EVALSHA", "EVAL"), idle/8)
}
