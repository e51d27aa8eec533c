package redis_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/redis"
)

// The server answers a long command of a client without a password with a protocol error.
func TestAMissingPasswordIsNamed(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	p := testserver.NewProxy(t, s.Addr())
	used := open(t, dial(t, p.Addr()))
	cycle(t, used, "n")
	s.Do("CONFIG", "SET", "requirepass", "secret")
	p.Retarget(s.Addr()) // closes the connections, which would stay logged in

	for _, l := range []fencelock.Locker{open(t, dial(t, s.Addr())), used} {
		_, err := l.TryAcquire(long(t), "n")
		require.ErrorContains(t, err, "NOAUTH")
		_, err = l.Acquire(long(t), "n")
		require.ErrorContains(t, err, "NOAUTH")
		_, err = l.Acquire(long(t), "n", fencelock.Shared())
		require.ErrorContains(t, err, "NOAUTH")
	}
	require.ErrorContains(t, newFence(t, dial(t, s.Addr())).Set(long(t), "n", 1, "data", "x"), "NOAUTH")
}

// Open connections stay logged in. The test takes 10 s, because it needs the real idle limit.
func TestAQuietLockOutlivesAChangedPassword(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	single := func(t *testing.T) ([]*testserver.Redis, goredis.UniversalOptions) {
		s := testserver.StartRedis(t)
		return []*testserver.Redis{s}, goredis.UniversalOptions{Addrs: []string{s.Addr()}}
	}
	cluster := func(t *testing.T) ([]*testserver.Redis, goredis.UniversalOptions) {
		c := testserver.RedisCluster(t)
		return c.Nodes, goredis.UniversalOptions{Addrs: c.Addrs()}
	}
	sentinel := func(t *testing.T) ([]*testserver.Redis, goredis.UniversalOptions) {
		s := testserver.StartRedis(t)
		sentinels := []string{testserver.RedisSentinel(t, s)}
		return []*testserver.Redis{s}, goredis.UniversalOptions{Addrs: sentinels, MasterName: "main"}
	}
	for name, c := range map[string]struct {
		start     func(*testing.T) ([]*testserver.Redis, goredis.UniversalOptions)
		asCluster bool
		locks     int
	}{
		"one server":            {single, false, 1},
		"a batch of renewals":   {single, false, 3},
		"Cluster":               {cluster, true, 1},
		"Sentinel":              {sentinel, false, 1},
		"Sentinel as a cluster": {sentinel, true, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			servers, o := c.start(t)
			for _, s := range servers {
				s.Do("ACL", "SETUSER", "app", "on", ">old", "~*", "&*", "+@all")
			}
			o.Username, o.Password, o.IsClusterMode, o.ReadTimeout = "app", "old", c.asCluster, patience
			// One renewal may fail, if a cluster's reload of its slots has the only connection.
			outcomes := make(chan error, 100)
			l := open(t, closing(t, redis.NewClient(&o)), fencelock.TTL(45*time.Second),
				fencelock.Holder(""), fencelock.Observe(func(_ context.Context, e fencelock.Event) {
					if e.Kind == fencelock.EventRenew && e.Err == nil || e.Kind == fencelock.EventLose {
						outcomes <- e.Err
					}
				}))
			for i := range c.locks {
				acquire(t, l, fmt.Sprint(i))
			}
			for _, s := range servers {
				s.Do("ACL", "SETUSER", "app", "<old", ">new")
				defer s.Do("ACL", "SETUSER", "app", ">old") // for Close
			}
			for range c.locks {
				require.NoError(t, <-outcomes)
			}
		})
	}
}

// go-redis has a second pool for pipelines, so batches of renewals keep only that one open.
func TestTheLastLockOfABatchOutlivesAChangedPassword(t *testing.T) {
	t.Parallel()
	for name, isCluster := range map[string]bool{"one server": false, "Cluster": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var servers []*testserver.Redis
			if isCluster {
				servers = testserver.RedisCluster(t).Nodes
			} else {
				servers = append(servers, testserver.StartRedis(t))
			}
			onAll := func(command ...string) {
				for _, s := range servers {
					s.Do(command...)
				}
			}
			onAll("ACL", "SETUSER", "app", "on", ">old", "~*", "&*", "+@all")
			client := closing(t, goredis.NewUniversalClient(&goredis.UniversalOptions{
				Addrs: []string{servers[0].Addr()}, IsClusterMode: isCluster,
				Username: "app", Password: "old", ReadTimeout: patience, DialTimeout: patience,
			}))
			renewals := make(chan error, 100)
			l := open(t, client, fencelock.TTL(time.Hour), fencelock.Holder(""),
				fencelock.Observe(func(_ context.Context, e fencelock.Event) {
					if e.Kind == fencelock.EventRenew {
						renewals <- e.Err
					}
				}))
			first, last := acquire(t, l, "{n}:1"), acquire(t, l, "{n}:2")
			onAll("CLIENT", "KILL", "USER", "app") // stands for the idle limit
			lease.RenewNow(first, last)
			require.NoError(t, <-renewals)
			require.NoError(t, <-renewals)

			onAll("ACL", "SETUSER", "app", "<old", ">new")
			defer onAll("ACL", "SETUSER", "app", ">old") // for Close
			require.NoError(t, first.Release(long(t)))
			lease.RenewNow(last)
			require.NoError(t, <-renewals)

			onAll("CLIENT", "KILL", "USER", "app")
			lease.RenewNow(last)
			require.ErrorContains(t, <-renewals, "WRONGPASS", "no connection is left")
		})
	}
}
