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

func TestRedisCluster(t *testing.T) {
	inNamespace(t)
	settings := append(testserver.DurableRedisSettings(t), "--cluster-node-timeout", "5000")
	cluster := testserver.RedisCluster(t, settings...)
	for _, primary := range cluster.Nodes {
		cluster.AddReplica(primary)
	}
	setUp{
		connect: func() (fencelock.Locker, increment) {
			locker, client, err := openRedis(&goredis.UniversalOptions{Addrs: cluster.Addrs()})
			t.Cleanup(func() { _ = client.Close() })
			return testlock.Open(t, locker, err), incrementInRedis(t, client)
		},
		host: func() []server { return []server{cluster.Node(tag)} },
		on:   "redis+cluster://" + strings.Join(cluster.Addrs(), ","),
		ttl:  redisTTL,
	}.run(t)
}
