//go:build linux && newest

// docs/redis.md quotes this file.

package failover

import (
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/redis"
)

const redisTTL = 45 * time.Second // two thirds of it must outlast a failover

func openRedis(addrs ...string) (*redis.Locker, goredis.UniversalClient, error) {
	client := goredis.NewUniversalClient(&goredis.UniversalOptions{
		Addrs:           addrs,            // one server, or several nodes of a cluster
		DialerRetries:   1,                // by default, a vanished host is dialled five times
		ConnMaxIdleTime: redisTTL * 2 / 5, // idle connections can die silently
		// Add your Password and TLSConfig. Set no Dialer, or go-redis ignores TLSConfig.
	})
	locker, err := redis.New(client, fencelock.TTL(redisTTL))
	return locker, client, err
}

func openSentinel(o goredis.FailoverOptions) (*redis.Locker, goredis.UniversalClient, error) {
	o.ConnMaxIdleTime = redisTTL * 2 / 5
	client := NewClient(o) // from sentinel.go; it limits the dials
	locker, err := redis.New(client, fencelock.TTL(redisTTL))
	return locker, client, err
}
