package redis_test

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/locktest"
	"github.com/fencelock/fencelock/redis"
)

var selfSigned = &tls.Config{InsecureSkipVerify: true}

func withTLS(o *goredis.Options) { o.TLSConfig = selfSigned }

// tlsDialer reaches each of servers at its TLS port, whichever port it announces. Other
// addresses, such as a sentinel's, get no TLS.
func tlsDialer(servers ...*testserver.Redis) func(context.Context, string, string) (net.Conn, error) {
	encrypted := make(map[string]string)
	for _, s := range servers {
		addr := s.ListenTLS()
		encrypted[s.Addr()], encrypted[addr] = addr, addr
	}
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		if other, ok := encrypted[addr]; ok {
			return (&tls.Dialer{Config: selfSigned}).DialContext(ctx, network, other)
		}
		return new(net.Dialer).DialContext(ctx, network, addr)
	}
}

// awaitTLSPorts waits until a node of a cluster knows the ports of the others. Redis 8 announces
// the TLS ports to a client with TLS, and port 0 until gossip has brought them.
func awaitTLSPorts(t *testing.T, node *goredis.Client) {
	t.Helper()
	testlock.Eventually(t, func() bool {
		//lint:ignore SA1019 the cluster client of go-redis still sends this command
		slots, err := node.ClusterSlots(t.Context()).Result() //nolint:staticcheck // as above
		return err == nil && !slices.ContainsFunc(slots, func(s goredis.ClusterSlot) bool {
			return strings.HasSuffix(s.Nodes[0].Addr, ":0")
		})
	}, "the node knows all ports")
}

func TestConformanceOverTLS(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	server := testserver.StartRedis(t)
	addr := server.ListenTLS()
	newLocker := func(t testing.TB, client redis.Client, opts []fencelock.Option) locktest.Locker {
		l, err := redis.New(client, opts...)
		require.NoError(t, err)
		return l
	}
	locktest.Run(t, locktest.Backend{
		New: func(t testing.TB, opts ...fencelock.Option) locktest.Locker {
			return newLocker(t, dial(t, addr, withTLS), opts)
		},
		Via: func(t testing.TB, opts ...fencelock.Option) (locktest.Locker, locktest.Link) {
			p := testserver.NewProxy(t, addr)
			client := dial(t, p.Addr(), withTLS, defaultTimeouts)
			return newLocker(t, client, opts), testserver.Link{Proxy: p}
		},
		Refused: func(t testing.TB, opts ...fencelock.Option) locktest.Locker {
			p := testserver.NewProxy(t, addr)
			p.Cut()
			return newLocker(t, dial(t, p.Addr(), withTLS), opts)
		},
		Delete:   func(_ testing.TB, name string) { server.Do("DEL", "fencelock/"+name) },
		Residue:  func(testing.TB) []string { return residue(server) },
		Commands: func(testing.TB) int { return server.Calls("EVAL", "EVALSHA", "SUBSCRIBE") },
		TTL:      2 * time.Second,
		Queues:   true,
		Features: locktest.MinHold | locktest.Holder | locktest.Shared,
		Scope:    locktest.ScopeDriver,
	})
}

func TestALockOutlivesItsIdleTLSConnections(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	for _, size := range []int{40, 160} {
		run := func(t *testing.T, s *testserver.Redis, client redis.Client, pool *goredis.Client) {
			const ttl = 15 * time.Second
			fillPool(t, pool, size)
			lock := acquire(t, open(t, client, fencelock.Holder("")), "n", fencelock.TTL(ttl))
			s.Do("CLIENT", "KILL", "TYPE", "normal")
			select {
			case <-lock.Lost():
				t.Fatal(lock.Err())
			case <-time.After(ttl):
			}
			release(t, lock)
		}
		t.Run(fmt.Sprint("one server with ", size), func(t *testing.T) {
			t.Parallel()
			s := testserver.StartRedis(t)
			client := dial(t, s.ListenTLS(), withTLS, poolOf(size))
			run(t, s, client, client)
		})
		t.Run(fmt.Sprint("Sentinel with ", size), func(t *testing.T) {
			t.Parallel()
			s := testserver.StartRedis(t)
			client := goredis.NewFailoverClient(&goredis.FailoverOptions{
				MasterName: "main", SentinelAddrs: []string{testserver.RedisSentinel(t, s)},
				PoolSize: size, Dialer: tlsDialer(s), ReadTimeout: patience,
			})
			t.Cleanup(func() { _ = client.Close() })
			run(t, s, client, client)
		})
		t.Run(fmt.Sprint("Cluster with ", size), func(t *testing.T) {
			t.Parallel()
			cluster := testserver.RedisCluster(t)
			dialer := tlsDialer(cluster.Nodes...)
			for _, addr := range cluster.Addrs() {
				awaitTLSPorts(t, dial(t, addr, func(o *goredis.Options) { o.Dialer = dialer }))
			}
			client := goredis.NewClusterClient(&goredis.ClusterOptions{
				Addrs: cluster.Addrs(), PoolSize: size, Dialer: dialer, ReadTimeout: patience,
			})
			t.Cleanup(func() { _ = client.Close() })
			master, err := client.MasterForKey(long(t), "fencelock/n")
			require.NoError(t, err)
			run(t, cluster.Node("fencelock/n"), client, master)
		})
	}
}

// After a failover, go-redis closes its idle connections, but leaves them in the pool.
func TestASentinelFailoverWithTLSCostsOneRenewal(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	const size = 160
	pair := testserver.RedisPair(t)
	sentinel := testserver.RedisSentinel(t, pair.Primary)
	client := goredis.NewFailoverClient(&goredis.FailoverOptions{
		MasterName: "main", SentinelAddrs: []string{sentinel},
		PoolSize: size, Dialer: tlsDialer(pair.Primary, pair.Replica), ReadTimeout: patience,
	})
	t.Cleanup(func() { _ = client.Close() })
	requireSecondRenewal(t, client, func() {
		fillPool(t, client, size)
		pair.WaitSynced()
		admin := dial(t, sentinel)
		testlock.Eventually(t, func() bool {
			return admin.Do(t.Context(), "SENTINEL", "FAILOVER", "main").Err() == nil
		}, "the sentinel knows the replica")
		testlock.Eventually(t, func() bool {
			connected, err := strconv.Atoi(pair.Primary.Info("clients")["connected_clients"])
			return err == nil && connected < size/10
		}, "the client leaves the former primary")
	})
}
