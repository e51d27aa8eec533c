package redis_test

import (
	"context"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/redis"
)

// dialOpaque hides the socket from the health check of go-redis, as TLS does.
func dialOpaque(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, addr)
	return struct{ net.Conn }{conn}, err
}

// requireSecondRenewal holds a lock during a fault, which may cost only one renewal.
func requireSecondRenewal(t *testing.T, client redis.Client, fault func()) {
	t.Helper()
	renewed := make(chan error, 1)
	observe := fencelock.Observe(func(_ context.Context, e fencelock.Event) {
		if e.Kind == fencelock.EventRenew {
			renewed <- e.Err
		}
	})
	lock := acquire(t, open(t, client, fencelock.Holder(""), observe), "n", fencelock.TTL(time.Hour))
	fault()
	lease.RenewNow(lock)
	<-renewed
	lease.RenewNow(lock)
	require.NoError(t, <-renewed)
	release(t, lock)
}

func TestIdleConnectionsThatTheServerHasClosedCostOneRenewal(t *testing.T) {
	t.Parallel()
	const size = 40
	run := func(t *testing.T, s *testserver.Redis, client redis.Client, pool *goredis.Client) {
		requireSecondRenewal(t, client, func() {
			fillPool(t, pool, size)
			s.Do("CLIENT", "KILL", "TYPE", "normal")
		})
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

// The client replaces these connections at once, so repeats would never use them up.
func TestMinIdleConnsDoNotMultiplyTheTriesAtAServerThatHangsUp(t *testing.T) {
	t.Parallel()
	const size = 20
	client := dial(t, "unused", poolOf(size), func(o *goredis.Options) {
		o.MaxRetries, o.MinIdleConns = -1, size
		o.Dialer = func(context.Context, string, string) (net.Conn, error) {
			conn, _ := net.Pipe()
			return hungUp{conn}, nil
		}
	})
	testlock.Eventually(t, func() bool { return client.PoolStats().TotalConns == size }, "a full pool")
	_, err := open(t, client).TryAcquire(long(t), "n")
	require.ErrorIs(t, err, io.EOF)
	stats := client.PoolStats()
	require.EqualValues(t, 1, stats.Hits+stats.Misses)
}

// hungUp is a connection that the server has closed.
type hungUp struct{ net.Conn }

func (hungUp) Write(b []byte) (int, error) { return len(b), nil }
func (hungUp) Read([]byte) (int, error)    { return 0, io.EOF }
