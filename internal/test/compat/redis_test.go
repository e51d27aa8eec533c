package compat

import (
	"maps"
	"slices"
	"strconv"
	"testing"
	"time"
	"unicode/utf8"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/compat/harness"
	"github.com/fencelock/fencelock/internal/test/compat/peer"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/redis"
	"github.com/fencelock/fencelock/redlock"
)

// redisStore is one server, independent servers, or the masters of a cluster.
type redisStore struct {
	t       *testing.T
	servers []*testserver.Redis
}

func serveRedis(count int) func(*testing.T) func(*testing.T) store {
	return func(t *testing.T) func(*testing.T) store {
		var servers []*testserver.Redis
		for range count {
			servers = append(servers, testserver.StartRedis(t))
		}
		return flushed(servers)
	}
}

func serveCluster(t *testing.T) func(*testing.T) store {
	return flushed(testserver.RedisCluster(t).Nodes)
}

func flushed(servers []*testserver.Redis) func(*testing.T) store {
	return func(t *testing.T) store {
		for _, s := range servers {
			s.Do("FLUSHALL")
		}
		return redisStore{t, servers}
	}
}

func (r redisStore) addrs() (addrs []string) {
	for _, s := range r.servers {
		addrs = append(addrs, s.Addr())
	}
	return addrs
}

func (r redisStore) inFuture(f func([]string)) {
	step := time.Until(harness.Future)
	for _, s := range r.servers {
		s.StepClock(step)
		defer s.StepClock(-step)
	}
	f(r.addrs())
}

// redisKey is a line of a dump.
type redisKey struct {
	Server    int
	Key       string
	Value     string            `json:",omitempty"`
	Fields    map[string]string `json:",omitempty"`
	ExpiresAt int64             `json:",omitempty"` // in milliseconds since 1970
}

// dump leaves out the keys that expire within an hour: they are gone before anybody loads it.
func (r redisStore) dump() string {
	ctx := r.t.Context()
	var all []redisKey
	for i, addr := range r.addrs() {
		client := dialRedis(r.t, addr)
		keys, err := client.Keys(ctx, "*").Result()
		require.NoError(r.t, err)
		for _, key := range slices.Sorted(slices.Values(keys)) {
			k := redisKey{Server: i, Key: key}
			if left := client.PTTL(ctx, key).Val(); left > time.Hour {
				k.ExpiresAt = time.Now().Add(left).UnixMilli()
			} else if left != -1 {
				continue
			}
			if client.Type(ctx, key).Val() == "hash" {
				k.Fields, err = client.HGetAll(ctx, key).Result()
			} else {
				k.Value, err = client.Get(ctx, key).Result()
			}
			require.NoError(r.t, err, key)
			for _, text := range append(slices.Collect(maps.Values(k.Fields)), k.Value) {
				require.True(r.t, utf8.ValidString(text), "JSON would change the contents of %s", key)
			}
			all = append(all, k)
		}
	}
	return harness.ToLines(r.t, all)
}

func (r redisStore) load(text string) {
	for _, k := range harness.FromLines[redisKey](r.t, text) {
		s, command := r.servers[k.Server], []string{"SET", k.Key, k.Value}
		if k.Fields != nil {
			command = []string{"HSET", k.Key}
			for field, value := range k.Fields {
				command = append(command, field, value)
			}
		}
		s.Do(command...)
		if k.ExpiresAt > 0 {
			s.Do("PEXPIREAT", k.Key, strconv.FormatInt(k.ExpiresAt, 10))
		}
	}
}

func dialRedis(t *testing.T, addr string) goredis.UniversalClient {
	client := goredis.NewClient(&goredis.Options{Addr: addr, ReadTimeout: time.Minute})
	t.Cleanup(func() { client.Close() })
	return client
}

// migrateRedis does what peer.Migrate does for SQL, if the kind of Locker uses Redis.
func migrateRedis(t *testing.T, c peer.Config) {
	var opts []fencelock.Option
	if c.Prefix != "" {
		opts = append(opts, fencelock.Prefix(c.Prefix))
	}
	var err error
	switch c.Kind {
	case "cluster":
		client := goredis.NewClusterClient(&goredis.ClusterOptions{Addrs: c.Addrs})
		defer client.Close()
		_, err = redis.Migrate(t.Context(), client, opts...)
	case "redlock":
		var nodes []goredis.UniversalClient
		for _, addr := range c.Addrs {
			nodes = append(nodes, dialRedis(t, addr))
		}
		_, err = redlock.Migrate(t.Context(), nodes, opts...)
		require.NoError(t, err)
		fallthrough // the first node has the fence
	case "redis":
		_, err = redis.Migrate(t.Context(), dialRedis(t, c.Addrs[0]), opts...)
	}
	require.NoError(t, err)
}
