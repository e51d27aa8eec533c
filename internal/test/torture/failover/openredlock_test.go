//go:build linux

// docs/redlock.md quotes this file.

package failover

import (
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/redis"
	"github.com/fencelock/fencelock/redlock"
)

const redlockTTL = 30 * time.Second // a third of it must outlast the restart of a node

func openRedlock(addrs []string) (*redlock.Locker, []goredis.UniversalClient, error) {
	var nodes []goredis.UniversalClient
	for _, addr := range addrs {
		// The address must stay the same when the node restarts.
		nodes = append(nodes, redis.NewClient(&goredis.Options{Addr: addr}))
	}
	locker, err := redlock.New(nodes, fencelock.TTL(redlockTTL))
	return locker, nodes, err
}
