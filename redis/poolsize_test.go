package redis_test

import (
	"testing"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/redis"
)

// None of these clients connects, because New sends nothing.
func TestNewRefusesAPoolOfOneConnection(t *testing.T) {
	addrs := []string{"127.0.0.1:0"}
	for kind, newClient := range map[string]func(o *goredis.UniversalOptions) goredis.UniversalClient{
		"one server": func(o *goredis.UniversalOptions) goredis.UniversalClient {
			return goredis.NewClient(o.Simple())
		},
		"a wrapper": func(o *goredis.UniversalOptions) goredis.UniversalClient {
			return struct{ *goredis.Client }{goredis.NewClient(o.Simple())}
		},
		"cluster": func(o *goredis.UniversalOptions) goredis.UniversalClient {
			return goredis.NewClusterClient(o.Cluster())
		},
		"Sentinel": func(o *goredis.UniversalOptions) goredis.UniversalClient {
			return goredis.NewFailoverClient(o.Failover())
		},
		"Sentinel with replicas": func(o *goredis.UniversalOptions) goredis.UniversalClient {
			return goredis.NewFailoverClusterClient(o.Failover())
		},
	} {
		t.Run(kind, func(t *testing.T) {
			pooled := func(size, maxActive int) redis.Client {
				c := newClient(&goredis.UniversalOptions{
					Addrs: addrs, MasterName: "m", PoolSize: size, MaxActiveConns: maxActive,
				})
				t.Cleanup(func() { _ = c.Close() })
				return c
			}
			for _, client := range []redis.Client{pooled(1, 0), pooled(1, 5), pooled(0, 1)} {
				_, err := redis.New(client)
				require.ErrorContains(t, err, "only one connection")
				_, err = redis.NewFence(client)
				require.NoError(t, err, "a fence has no renewals")
			}
			for _, client := range []redis.Client{pooled(0, 0), pooled(2, 2)} {
				l, err := redis.New(client)
				testlock.Open(t, l, err)
			}
		})
	}
}
