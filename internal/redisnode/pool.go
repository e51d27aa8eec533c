package redisnode

import (
	"cmp"
	"context"
	"errors"
	"runtime"
	"sync"
	"time"
	"weak"

	"github.com/redis/go-redis/v9"

	"github.com/fencelock/fencelock/internal/keylimit"
)

// pool hands out the turns of one connection pool of go-redis. All Nodes of a client share it.
// Otherwise two busy Fences would leave no connection for renewals and for the application.
type pool struct {
	turns   keylimit.Limiter[struct{}]
	silence silence
}

func newPool(turns int) *pool {
	return &pool{turns: keylimit.Limiter[struct{}]{Limit: turns}}
}

// enter waits for a turn. The caller must call leave once.
func (p *pool) enter(ctx context.Context) (leave func(), err error) {
	return p.turns.Enter(ctx, struct{}{})
}

// pools maps the weak.Pointer of a client's options to its *pool. The options identify a client
// also in a wrapper that embeds it. The key is weak, because nobody closes a Fence.
var pools sync.Map

// poolOf returns the pool of a server's client. A wrapper that hides the options gets a new one.
func poolOf(server Client) *pool {
	c, ok := server.(singleClient)
	if !ok {
		return newPool(halfOfPool(server)) // it may hide MaxActiveConns, too
	}
	options := c.Options()
	// A tenth of the pool stays free. That is enough, because a Locker's calls share pipelines, and
	// go-redis lets commands wait for a connection. But beyond MaxActiveConns, it fails them.
	turns := max(1, options.PoolSize-max(1, options.PoolSize/10))
	if options.MaxActiveConns > 0 {
		turns = halfOfPool(server)
	}
	key := weak.Make(options)
	p, known := pools.LoadOrStore(key, newPool(turns))
	if !known {
		runtime.AddCleanup(options, func(gone weak.Pointer[redis.Options]) { pools.Delete(gone) }, key)
	}
	return p.(*pool)
}

// halfOfPool returns half of the connections that the client may have to a server, and at least 1.
func halfOfPool(server Client) int {
	// If a wrapper hides the options, we assume the least default of go-redis.
	return max(1, cmp.Or(poolSize(server), 5*runtime.GOMAXPROCS(0))/2)
}

// poolSize returns how many connections the client may have to a server, or 0 if that is hidden.
func poolSize(server Client) int {
	c, ok := server.(singleClient)
	if !ok {
		return 0
	}
	if limit := c.Options().MaxActiveConns; limit > 0 {
		return min(c.Options().PoolSize, limit)
	}
	return c.Options().PoolSize
}

var errOneConnection = errors.New("the Redis client may open only one connection, and if that is " +
	"dropped silently, renewals wait behind it until all locks are lost; " +
	"raise PoolSize and MaxActiveConns to at least 2, or leave them unset")

// CheckPool returns an error if the client's pool is too small for a Locker. It passes a wrapper
// that hides the client's options.
func (n *Node) CheckPool() error {
	if c, ok := n.client.(interface{ Options() *redis.ClusterOptions }); ok {
		if c.Options().PoolSize == 1 || c.Options().MaxActiveConns == 1 { // both count for each server
			return errOneConnection
		}
	}
	if poolSize(n.client) == 1 {
		return errOneConnection
	}
	return nil
}

// IdleLimit returns how long the client keeps an idle connection. It is not positive if there is no
// limit, or if a wrapper hides it.
func (n *Node) IdleLimit() time.Duration {
	switch c := n.client.(type) {
	case singleClient:
		return c.Options().ConnMaxIdleTime
	case interface{ Options() *redis.ClusterOptions }:
		return c.Options().ConnMaxIdleTime
	}
	return 0
}
