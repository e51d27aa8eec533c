//go:build linux

package failover

import (
	"strings"
	"testing"

	goredis "github.com/redis/go-redis/v9"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

func TestSentinel(t *testing.T) {
	inNamespace(t)
	behindSentinel(t, testserver.RedisBehindSentinels(t), false)
}

func TestSentinelWithTLS(t *testing.T) {
	inNamespace(t)
	behindSentinel(t, testserver.RedisBehindSentinelsWithTLS(t), false)
}

func TestSentinelWithAClusterClient(t *testing.T) {
	inNamespace(t)
	behindSentinel(t, testserver.RedisBehindSentinels(t), true)
}

func behindSentinel(t *testing.T, group *testserver.SentinelGroup, asCluster bool) {
	group.AwaitDiscovery()
	on := "redis+sentinel://" + strings.Join(group.Addrs, ",") + "/main"
	if group.TLS != nil {
		on = strings.Replace(on, "redis", "rediss", 1) + "?skip_verify=true"
	}
	setUp{
		connect: func() (fencelock.Locker, increment) {
			// A client stays with the sentinel that answers first, and learns the others from it.
			// So all clients depend on the one that vanishes.
			locker, client, err := openRedis(&goredis.UniversalOptions{
				MasterName: "main", Addrs: group.Addrs[:1], TLSConfig: group.TLS, IsClusterMode: asCluster,
			})
			t.Cleanup(func() { _ = client.Close() })
			return testlock.Open(t, locker, err), incrementInRedis(t, client)
		},
		host: func() []server { return []server{group.Servers[0], group.Sentinels[0]} },
		on:   on,
		ttl:  redisTTL,
	}.run(t)
}
