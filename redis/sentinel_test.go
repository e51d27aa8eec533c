package redis_test

import (
	"testing"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// By itself, go-redis would subscribe on a replica, where the scripts do not see it.
func TestReadersSeeAWriterWhoseClientReadsFromReplicas(t *testing.T) {
	t.Parallel()
	pair := testserver.RedisPair(t)
	pair.WaitSynced()
	sentinel := testserver.RedisSentinel(t, pair.Primary)
	asker := goredis.NewSentinelClient(&goredis.Options{Addr: sentinel, ReadTimeout: patience})
	t.Cleanup(func() { _ = asker.Close() })
	eventually(t, func() bool {
		replicas := asker.Replicas(t.Context(), "main").Val()
		return len(replicas) == 1 && replicas[0]["flags"] == "slave"
	}, "the sentinel knows the replica")

	client := goredis.NewFailoverClusterClient(&goredis.FailoverOptions{
		MasterName: "main", SentinelAddrs: []string{sentinel}, RouteRandomly: true, ReadTimeout: patience,
	})
	t.Cleanup(func() { _ = client.Close() })
	readers := open(t, dial(t, pair.Primary.Addr()))
	for range 10 { // the client chooses at random for each subscription
		reader := acquire(t, readers, "n", fencelock.Shared())
		got := wants(t, pair.Primary, open(t, client), "n")
		_, err := readers.TryAcquire(long(t), "n", fencelock.Shared())
		require.ErrorIs(t, err, fencelock.ErrHeld)
		release(t, reader)
		release(t, receive(t, got))
	}
}
