//go:build linux

// docs/redis.md quotes this file.

package failover

import (
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/redis"
)

const redisTTL = 45 * time.Second // two thirds of it must outlast a failover

func openRedis(o *goredis.UniversalOptions) (*redis.Locker, goredis.UniversalClient, error) {
	client := redis.NewClient(o)
	locker, err := redis.New(client, fencelock.TTL(redisTTL))
	return locker, client, err
}
