package redisnode

import (
	"context"
	"fmt"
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
// Since go-redis 9.24, our reload waits for one that the client has begun itself. Before 9.24, a
// late reply can replace a newer map, until the next call to the old master makes us reload again.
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
	reload := reloadOrAbandon
	if sharesReloads(redis.Version()) {
		reload = reloadOrCancel
	}
	go func() { // Wait does not wait for it, just as for the goroutine of ReloadState
		for limit := time.Second; limit < longestReload; limit *= 2 {
			if inTime := reload(cluster, limit); inTime {
				break
			}
		}
		time.AfterFunc(reloadPause, func() { n.reloading.Store(false) })
	}()
}

// sharesReloads reports whether concurrent callers wait for one reload in this version of go-redis.
// Then a reload that hangs has to be cancelled before the next can ask another node.
func sharesReloads(version string) bool {
	var minor int
	_, err := fmt.Sscanf(version, "9.%d", &minor)
	return err != nil || minor >= 24
}

// reloadOrCancel ignores the error of ForEachMaster, which falls back on the old map silently.
func reloadOrCancel(cluster masterLister, limit time.Duration) (inTime bool) {
	deadline := time.Now().Add(limit)
	ctx, cancel := context.WithDeadline(context.Background(), deadline)
	defer cancel()
	_ = cluster.ForEachMaster(ctx, func(context.Context, *redis.Client) error { return nil })
	return time.Now().Before(deadline) // a connection can time out before ctx has an error
}

// reloadOrAbandon lets a reload run on after the limit, for up to longestReload. Before 9.24,
// go-redis concludes from a cancelled reload that no node is reachable. It then draws from all
// addresses that it has ever seen, most of which may be dead.
func reloadOrAbandon(cluster masterLister, limit time.Duration) (inTime bool) {
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		reloadOrCancel(cluster, longestReload)
	}()
	select {
	case <-ended:
		return true
	case <-time.After(limit):
		return false
	}
}
