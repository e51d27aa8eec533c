package redisnode

import (
	"context"
	"runtime"
)

// Turn is the right to make one call that shares no pipeline. Such a call has its own ReadTimeout,
// and the client's hooks get the values of its ctx. But it takes a connection, so each server has
// a limited number of turns; see shareOfPool.
type Turn struct {
	batcher *batcher
	server  Client
	done    <-chan struct{} // of the request; nil if Run has made none
}

// WaitForTurn waits for a turn at the server of key. Unless it fails, the caller must call
// [Turn.End] once.
func (n *Node) WaitForTurn(ctx context.Context, key string) (*Turn, error) {
	wanted, err := n.findTurn(ctx, key)
	for err == nil {
		turns := wanted.batcher.turns
		select {
		case turns <- struct{}{}:
			return wanted, nil
		default:
		}
		select {
		case turns <- struct{}{}:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
		// We may have waited for a master that hangs, and that has been replaced meanwhile.
		if wanted, err = n.findTurn(ctx, key); err == nil && wanted.batcher.turns == turns {
			return wanted, nil
		}
		<-turns
	}
	return nil, withoutNil(err)
}

// findTurn returns the turn that a call with this key has to wait for.
func (n *Node) findTurn(ctx context.Context, key string) (*Turn, error) {
	if n.cluster == nil {
		return &Turn{batcher: n.only, server: n.client}, nil
	}
	var t Turn
	if err := n.await(ctx, func(detached context.Context) (err error) {
		// Until the client has a slot map, each lookup takes a connection to load one.
		if !n.knowsAMaster() {
			select {
			case n.lookup <- struct{}{}:
				defer func() { <-n.lookup }()
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		t.server, t.batcher, err = n.masterOf(detached, key)
		return err
	}); err != nil {
		return nil, err
	}
	return &t, nil
}

func (n *Node) knowsAMaster() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return len(n.masters) > 0
}

// Run makes the call of this turn. It returns when the call has ended or when ctx ends.
func (t *Turn) Run(ctx context.Context, c Call) Result {
	if err := ctx.Err(); err != nil {
		return Result{Err: err, Unsent: true}
	}
	b, n := t.batcher, t.batcher.node
	r := n.newRequest(ctx, c)
	r.server, t.done = t.server, r.done
	r.state.Store(sending)
	n.Go(func() {
		n.watchMaster(func() bool { return b.reach(r) && b.roundTrip([]*request{r}) })
	})
	return r.wait(ctx)
}

// End passes the turn on. A call whose caller has left still has its connection, so in that case
// the turn goes on in the background until the client returns.
func (t *Turn) End() {
	turns, done := t.batcher.turns, t.done
	if done == nil {
		<-turns
		return
	}
	select {
	case <-done:
		<-turns
	default:
		t.batcher.node.Go(func() { <-done; <-turns })
	}
}

// shareOfPool returns how many connections to a server a Node may keep busy: half of the pool, so
// that a Locker and a Fence can share a client.
func shareOfPool(server Client) int {
	size := 5 * runtime.GOMAXPROCS(0) // if a wrapper hides the options: the least default of go-redis
	if c, ok := server.(singleClient); ok {
		size = c.Options().PoolSize
		if limit := c.Options().MaxActiveConns; limit > 0 {
			size = min(size, limit)
		}
	}
	return max(1, size/2)
}
