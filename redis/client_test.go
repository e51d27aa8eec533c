package redis_test

import (
	"context"
	"crypto/tls"
	"net"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/redis"
)

// internal/test/torture/failover tests NewClient while a real host vanishes.

func closing(t *testing.T, client goredis.UniversalClient) goredis.UniversalClient {
	t.Helper()
	t.Cleanup(func() { _ = client.Close() })
	return client
}

func TestNewClientFillsInOnlyWhatIsZero(t *testing.T) {
	t.Parallel()
	type settings struct {
		dials        int
		idle, reload time.Duration
	}
	of := func(client goredis.UniversalClient) (s settings) {
		switch c := closing(t, client).(type) {
		case *goredis.Client:
			s = settings{c.Options().DialerRetries, c.Options().ConnMaxIdleTime, 0}
		case *goredis.ClusterClient:
			o := c.Options()
			s = settings{o.DialerRetries, o.ConnMaxIdleTime, o.ClusterStateReloadInterval}
		}
		return s
	}
	single, cluster := settings{1, 12 * time.Second, 0}, settings{1, 12 * time.Second, 5 * time.Second}
	require.Equal(t, single, of(redis.NewClient(&goredis.Options{})))
	require.Equal(t, single, of(redis.NewClient(&goredis.FailoverOptions{})))
	require.Equal(t, cluster, of(redis.NewClient(&goredis.ClusterOptions{})))
	require.Equal(t, cluster, of(redis.NewClient(&goredis.UniversalOptions{IsClusterMode: true})))

	require.Equal(t, settings{2, -1, 0},
		of(redis.NewClient(&goredis.Options{DialerRetries: 2, ConnMaxIdleTime: -1})))
	require.Equal(t, settings{2, -1, 0},
		of(redis.NewClient(&goredis.FailoverOptions{DialerRetries: 2, ConnMaxIdleTime: -1})))
	require.Equal(t, settings{2, -1, time.Hour}, of(redis.NewClient(&goredis.ClusterOptions{
		DialerRetries: 2, ConnMaxIdleTime: -1, ClusterStateReloadInterval: time.Hour,
	})))
}

// The test is not parallel, because it replaces the resolver of the process.
func TestNewClientAsksNoResolver(t *testing.T) {
	var queries atomic.Int32
	defer func(before *net.Resolver) { net.DefaultResolver = before }(net.DefaultResolver)
	net.DefaultResolver = &net.Resolver{
		PreferGo: true,
		Dial: func(context.Context, string, string) (net.Conn, error) {
			queries.Add(1)
			return nil, syscall.ECONNREFUSED
		},
	}
	addrs := []string{"redis.invalid:6379"}
	for _, o := range []goredis.UniversalOptions{
		{Addrs: addrs},
		{Addrs: addrs, TLSConfig: &tls.Config{}},
		{Addrs: addrs, IsClusterMode: true},
		{Addrs: addrs, MasterName: "main"},
		{Addrs: addrs, MasterName: "main", IsClusterMode: true},
	} {
		require.NoError(t, redis.NewClient(&o).Close())
		require.Zero(t, queries.Load(), "%+v", o)
	}
}

func TestNewClientLetsAnIPAddressFollowANoticeOfMaintenance(t *testing.T) {
	t.Parallel()
	for _, addr := range []string{"127.0.0.1:1", "[::1]:1"} { // the client dials nothing
		o := closing(t, redis.NewClient(&goredis.Options{Addr: addr})).(*goredis.Client).Options()
		require.Equal(t, maintnotifications.EndpointTypeInternalIP, o.MaintNotificationsConfig.EndpointType)
	}
}

func TestNewClientKeepsTheSettingsForMaintenance(t *testing.T) {
	t.Parallel()
	of := func(given *maintnotifications.Config) *maintnotifications.Config {
		o := goredis.UniversalOptions{Addrs: []string{"localhost:1"}, MaintNotificationsConfig: given}
		return closing(t, redis.NewClient(&o)).(*goredis.Client).Options().MaintNotificationsConfig
	}
	require.Equal(t, maintnotifications.EndpointTypeNone, of(nil).EndpointType)
	require.Equal(t, maintnotifications.ModeAuto, of(nil).Mode)

	given := maintnotifications.Config{RelaxedTimeout: time.Hour}
	require.Equal(t, maintnotifications.EndpointTypeNone, of(&given).EndpointType)
	require.Equal(t, time.Hour, of(&given).RelaxedTimeout)
	require.Equal(t, maintnotifications.Config{RelaxedTimeout: time.Hour}, given)

	given.EndpointType = maintnotifications.EndpointTypeExternalIP
	require.Equal(t, given.EndpointType, of(&given).EndpointType)
}

func TestNewClientLeavesTheOptionsAlone(t *testing.T) {
	t.Parallel()
	server := testserver.StartRedis(t)
	single := goredis.Options{Addr: server.Addr(), ReadTimeout: patience}
	cycle(t, open(t, closing(t, redis.NewClient(&single))), "n")
	require.Equal(t, goredis.Options{Addr: server.Addr(), ReadTimeout: patience}, single)

	sentinels := []string{testserver.RedisSentinel(t, server)}
	failover := goredis.FailoverOptions{MasterName: "main", SentinelAddrs: sentinels, ReadTimeout: patience}
	before := failover
	cycle(t, open(t, closing(t, redis.NewClient(&failover))), "n")
	require.Equal(t, before, failover)

	seed := testserver.RedisCluster(t).Addrs()[0]
	addrs := []string{seed, "spare", "spare"}
	cluster := goredis.ClusterOptions{Addrs: addrs[:1], ReadTimeout: patience}
	cycle(t, open(t, closing(t, redis.NewClient(&cluster))), "n")
	require.Equal(t, goredis.ClusterOptions{Addrs: addrs[:1], ReadTimeout: patience}, cluster)
	require.Equal(t, []string{seed, "spare", "spare"}, addrs)
}

func TestNewClientChoosesTheKindAsGoRedisDoes(t *testing.T) {
	t.Parallel()
	addr := testserver.StartRedis(t).Addr()
	one, two := []string{addr}, []string{addr, addr}
	for _, o := range []goredis.UniversalOptions{
		{Addrs: one},
		{Addrs: two},
		{Addrs: one, IsClusterMode: true},
		{Addrs: two, MasterName: "main"},
		{Addrs: one, MasterName: "main", IsClusterMode: true},
		{Addrs: one, MasterName: "main", RouteRandomly: true},
		{Addrs: one, MasterName: "main", RouteByLatency: true},
	} {
		theirs, ours := closing(t, goredis.NewUniversalClient(&o)), closing(t, redis.NewClient(&o))
		require.IsType(t, theirs, ours, "%+v", o)
	}
}

func TestNewClientLogsInOverTLS(t *testing.T) {
	t.Parallel()
	group := testserver.RedisBehindSentinelsWithTLS(t)
	primary, err := closing(t, goredis.NewClient(&goredis.Options{Addr: group.Sentinels[0].Addr()})).
		Do(long(t), "SENTINEL", "GET-MASTER-ADDR-BY-NAME", "main").StringSlice()
	require.NoError(t, err)
	group.Servers[0].Do("ACL", "SETUSER", "job", "on", ">secret", "~*", "&*", "+@all")
	group.Sentinels[0].Do("ACL", "SETUSER", "finder", "on", ">other", "&*", "+@all")
	single := goredis.UniversalOptions{
		Addrs: []string{net.JoinHostPort(primary[0], primary[1])}, Username: "job", Password: "secret",
		TLSConfig: group.TLS, DialTimeout: patience, ReadTimeout: patience,
	}
	sentinel := single
	sentinel.Addrs, sentinel.MasterName = group.Addrs[:1], "main"
	sentinel.SentinelUsername, sentinel.SentinelPassword = "finder", "other"

	for _, o := range []goredis.UniversalOptions{single, sentinel} {
		ping := func() error { return closing(t, redis.NewClient(&o)).Ping(long(t)).Err() }
		client := closing(t, redis.NewClient(&o))
		cycle(t, open(t, client), "n")
		require.Equal(t, "job", client.Do(long(t), "ACL", "WHOAMI").Val())
		require.Empty(t, group.TLS.ServerName, "the next host has another name")

		for _, o.TLSConfig = range []*tls.Config{{}, {RootCAs: group.TLS.RootCAs, ServerName: "other"}} {
			require.ErrorContains(t, ping(), "failed to verify certificate")
		}
		o.TLSConfig, o.Dialer = nil, (&tls.Dialer{Config: group.TLS}).DialContext
		require.NoError(t, ping(), "only the user's dialer has TLS")
		o.Password = "wrong"
		require.ErrorContains(t, ping(), "WRONGPASS")
	}
}

func TestNewClientLeavesAVanishedSentinel(t *testing.T) {
	t.Parallel()
	const dialTimeout = time.Second
	for name, fail := range map[string]func(context.Context) error{
		"a silent host": func(ctx context.Context) error {
			<-ctx.Done()
			return &net.OpError{Op: "dial", Err: ctx.Err()}
		},
		"a silent handshake": func(ctx context.Context) error {
			<-ctx.Done()
			return ctx.Err()
		},
		"no route to host": func(context.Context) error {
			time.Sleep(dialTimeout * 3 / 5)
			return &net.OpError{Op: "dial", Err: syscall.EHOSTUNREACH}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			primary := testserver.StartRedis(t)
			first := testserver.NewProxy(t, testserver.RedisSentinel(t, primary))
			second := testserver.RedisSentinel(t, primary)
			var vanished atomic.Bool
			client := closing(t, redis.NewClient(&goredis.FailoverOptions{
				MasterName: "main", SentinelAddrs: []string{first.Addr(), second},
				DialTimeout: dialTimeout, ReadTimeout: patience, MaxRetries: 10,
				PoolSize: 1000, // after so many failed dials, go-redis would give up by itself
				Dialer: func(ctx context.Context, network, addr string) (net.Conn, error) {
					switch {
					case addr == first.Addr() && vanished.Load():
						dialing, cancel := context.WithCancel(ctx)
						defer cancel()
						defer context.AfterFunc(t.Context(), cancel)() // or a failing test hangs in Close
						return nil, fail(dialing)
					case addr == second && !vanished.Load():
						return nil, syscall.ECONNREFUSED // so that the client depends on the first
					}
					return new(net.Dialer).DialContext(ctx, network, addr)
				},
			}))
			ctx := long(t)
			answers := func() bool { return client.Ping(ctx).Err() == nil }
			require.Eventually(t, answers, patience, 10*time.Millisecond)

			vanished.Store(true)
			first.Close()
			primary.Do("CLIENT", "KILL", "TYPE", "normal")
			require.Eventually(t, answers, patience, 10*time.Millisecond)
		})
	}
}
