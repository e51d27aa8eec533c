//go:build linux

// docs/redlock.md quotes this file.

package failover

import (
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/redlock"
)

const redlockTTL = 30 * time.Second // a third of it must outlast the restart of a node

func openRedlock(addrs []string) (*redlock.Locker, []goredis.UniversalClient, error) {
	var nodes []goredis.UniversalClient
	for _, addr := range addrs {
		nodes = append(nodes, goredis.NewClient(&goredis.Options{
			Addr:            addr,               // must stay the same when the node restarts
			ConnMaxIdleTime: redlockTTL * 2 / 5, // idle connections can die silently
		}))
	}
	locker, err := redlock.New(nodes, fencelock.TTL(redlockTTL))
	return locker, nodes, err
}
