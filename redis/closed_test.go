package redis_test

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/testserver"
	"github.com/fencelock/fencelock/redis"
)

// dialOpaque hides the socket from the health check of go-redis, as TLS does.
func dialOpaque(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, addr)
	return struct{ net.Conn }{conn}, err
}

func TestIdleConnectionsThatTheServerHasClosedCostOneRenewal(t *testing.T) {
	t.Parallel()
	const size = 40
	run := func(t *testing.T, s *testserver.Redis, client redis.Client, pool *goredis.Client) {
		renewed := make(chan error, 1)
		l := open(t, client, fencelock.Holder(""), fencelock.Observe(func(_ context.Context, e fencelock.Event) {
			if e.Kind == fencelock.EventRenew {
				renewed <- e.Err
			}
		}))
		lock := acquire(t, l, "n", fencelock.TTL(time.Hour))
		fillPool(t, pool, size)
		s.Do("CLIENT", "KILL", "TYPE", "normal")
		lease.RenewNow(lock)
		<-renewed
		lease.RenewNow(lock)
		require.NoError(t, <-renewed)
		release(t, lock)
	}
	t.Run("one server", func(t *testing.T) {
		t.Parallel()
		s := testserver.StartRedis(t)
		client := dial(t, s.Addr(), poolOf(size), func(o *goredis.Options) { o.Dialer = dialOpaque })
		run(t, s, client, client)
	})
	t.Run("a cluster", func(t *testing.T) {
		t.Parallel()
		cluster := testserver.RedisCluster(t)
		client := goredis.NewClusterClient(&goredis.ClusterOptions{
			Addrs: cluster.Addrs(), PoolSize: size, Dialer: dialOpaque, ReadTimeout: patience,
		})
		t.Cleanup(func() { _ = client.Close() })
		master, err := client.MasterForKey(long(t), "fencelock/n")
		require.NoError(t, err)
		run(t, cluster.Node("fencelock/n"), client, master)
	})
}

func TestAServerThatHangsUpIsDialledOncePerCall(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	var down atomic.Bool
	var dials atomic.Int32
	client := dial(t, s.Addr(), poolOf(20), func(o *goredis.Options) {
		o.MaxRetries = -1
		o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := dialOpaque(ctx, network, addr)
			if err == nil && down.Load() {
				dials.Add(1)
				err = conn.Close()
			}
			return conn, err
		}
	})
	fillPool(t, client, 20)
	down.Store(true)
	s.Do("CLIENT", "KILL", "TYPE", "normal")
	l := open(t, client)
	for range 3 {
		_, err := l.TryAcquire(long(t), "n")
		require.Error(t, err)
	}
	require.EqualValues(t, 3, dials.Load())
}
