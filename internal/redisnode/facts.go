package redisnode

import (
	"context"

	"github.com/redis/go-redis/v9"
)

// whole sends commands through the Node's own client, whichever server that chooses.
func (n *Node) whole() Master { return Master{node: n, client: n.client} }

// Policy returns the server's maxmemory-policy, such as "noeviction". It returns "" if the server refuses both INFO and
// CONFIG, as managed servers do.
func (n *Node) Policy(ctx context.Context) string {
	if info, _ := n.whole().fields(ctx, "info", "memory"); info["maxmemory_policy"] != "" {
		return info["maxmemory_policy"]
	}
	get := redis.NewMapStringStringCmd(ctx, "config", "get", "maxmemory-policy")
	if n.whole().process(ctx, get) != nil {
		return ""
	}
	return get.Val()["maxmemory-policy"]
}

// RunID returns the server's run_id, or "" if the server refuses INFO.
func (n *Node) RunID(ctx context.Context) string {
	info, _ := n.whole().fields(ctx, "info", "server")
	return info["run_id"]
}

// Addr returns the address that the client was created with, or "" if it has several.
func (n *Node) Addr() string {
	if c, ok := n.client.(singleClient); ok {
		return c.Options().Addr
	}
	return ""
}
