package redis

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/option"
	"github.com/fencelock/fencelock/internal/redisnode"
)

// ErrReplicas means that a lock was granted, but fewer replicas than [MinReplicas] asks for confirmed it in time. The
// lock is released again.
var ErrReplicas = errors.New("redis: too few replicas confirmed the lock in time")

const minReplicasKey option.Of[replicas] = "redis.MinReplicas"

// replicas is the value of the option MinReplicas. Without it, n is 0.
type replicas struct {
	n       int
	timeout time.Duration
}

// MinReplicas makes every acquire wait until n replicas have confirmed the lock, with the command WAIT. If they have
// not done so when the timeout is over, the lock is released, and the error matches [ErrReplicas].
//
// This makes it less likely that a failover loses a lock, but not impossible: a replica that does not have the lock
// may still become the primary. The timeout must be shorter than the client's ReadTimeout. MinReplicas is an option
// for [New] only.
func MinReplicas(n int, timeout time.Duration) fencelock.Option {
	return func(s *option.Set) { s.Put(minReplicasKey, replicas{n, timeout}) }
}

func replicasOf(set option.Set, node *redisnode.Node) (replicas, error) {
	r, ok := set.Own(minReplicasKey)
	if !ok {
		return replicas{}, nil
	}
	readTimeout, known := node.ReadTimeout()
	refuse := func(why string) error { return fmt.Errorf("option MinReplicas(%d, %v): %s", r.n, r.timeout, why) }
	switch {
	case !known:
		return r, refuse("it needs a *redis.Client or *redis.ClusterClient, because WAIT has to follow on the same connection")
	case r.n < 1:
		return r, refuse("the number of replicas must be at least 1")
	case r.timeout < time.Millisecond:
		return r, refuse("the timeout must be at least 1ms")
	case readTimeout > 0 && r.timeout >= readTimeout:
		return r, refuse(fmt.Sprintf("the timeout must be shorter than the client's ReadTimeout of %v", readTimeout))
	}
	return r, nil
}

// run makes a call that may grant a lock, and waits for the replicas if the option asks for that.
func (d *driver) run(ctx context.Context, c redisnode.Call) redisnode.Result {
	if d.replicas.n == 0 {
		return d.node.Run(ctx, c)
	}
	res := d.node.RunAndWait(ctx, c, d.replicas.n, d.replicas.timeout)
	// Only a grant needs replicas. Every other error stays: it may come from a repetition by the
	// client, which may have got the lock.
	if reply, ok := res.Value.(string); ok && !strings.HasPrefix(reply, replyGranted) && isWaitOnReplica(res.Err) {
		res.Err = nil
	}
	return res
}

// isWaitOnReplica reports whether the server has become a replica before or during a WAIT.
func isWaitOnReplica(err error) bool {
	text := redisnode.ServerText(err)
	return strings.HasPrefix(text, "WAIT cannot be used with replica") || strings.HasPrefix(text, "UNBLOCKED")
}

// check returns an error if too few replicas have confirmed a grant. The engine then releases the lock.
func (r replicas) check(res redisnode.Result) error {
	if res.Replicas >= r.n {
		return nil
	}
	return fmt.Errorf("%w: %d of %d within %v; check the replicas, or give MinReplicas a longer timeout", ErrReplicas, res.Replicas, r.n, r.timeout)
}
