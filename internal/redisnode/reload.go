package redisnode

import (
	"context"
	"time"

	"github.com/redis/go-redis/v9"
)

const (
	reloadPause   = 200 * time.Millisecond // between our reloads, as between those of go-redis
	longestReload = time.Minute
)

// reloadSlots makes the client reload its slot map in the background, unless it is doing so for us.
//
// The client asks a random node, which may be the unreachable master. ReloadState would then dial
// for up to 25 s, and block other reloads meanwhile. ForEachMaster also reloads the map, and lets
// us try again after a time limit. That limit doubles, because a cluster may just be slow.
// A client behind Sentinel gets no limit, which would keep it from asking the next sentinel.
//
// # Limits
//
// Our reload waits for one that the client has begun itself.
//
// The time limit also grows while all nodes are silent. Right after such an outage, a reload that
// asks a dead node can therefore dial for the whole 25 s.
func (n *Node) reloadSlots() {
	cluster, ok := n.client.(masterLister)
	if !ok || n.sentinel {
		n.cluster.ReloadState(context.Background()) // returns at once, and limits its own rate
		return
	}
	if !n.reloading.CompareAndSwap(false, true) {
		return
	}
	go func() { // Wait does not wait for it, just as for the goroutine of ReloadState
		for limit := time.Second; limit < longestReload; limit *= 2 {
			if inTime := reloadOrCancel(cluster, limit); inTime {
				break
			}
		}
		time.AfterFunc(reloadPause, func() { n.reloading.Store(false) })
	}()
}

// reloadOrCancel cancels a reload that hangs. Concurrent callers of go-redis wait for one reload,
// so the next could not ask another node otherwise. It ignores the error of ForEachMaster, which
// falls back on the old map silently.
func reloadOrCancel(cluster masterLister, limit time.Duration) (inTime bool) {
	deadline := time.Now().Add(limit)
	ctx, cancel := context.WithDeadline(context.Background(), deadline)
	defer cancel()
	_ = cluster.ForEachMaster(ctx, func(context.Context, *redis.Client) error { return nil })
	return time.Now().Before(deadline) // a connection can time out before ctx has an error
}
