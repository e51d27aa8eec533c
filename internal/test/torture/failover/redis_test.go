//go:build linux

package failover

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"

	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/redis"
)

func TestRedlock(t *testing.T) {
	inNamespace(t)
	store := testserver.StartRedis(t) // Redlock has no fence of its own
	var nodes []server
	var addrs []string
	for range 3 {
		node := testserver.StartDurableRedis(t)
		nodes, addrs = append(nodes, node), append(addrs, node.Addr())
	}
	// Nobody competes with a leader, so it has its lock on all nodes, and keeps it.
	setUp{
		connect: func() (fencelock.Locker, increment) {
			locker, all, err := openRedlock(addrs)
			data := goredis.NewClient(&goredis.Options{Addr: store.Addr()})
			for _, client := range append(all, data) {
				t.Cleanup(func() { _ = client.Close() })
			}
			return testlock.Open(t, locker, err), incrementInRedis(t, data)
		},
		host:        func() []server { return nodes[:1] },
		on:          "redis+redlock://" + strings.Join(addrs, ","),
		ttl:         redlockTTL,
		keepsCounts: true,
	}.run(t)
}

func incrementInRedis(t *testing.T, client goredis.UniversalClient) increment {
	fence, err := redis.NewFence(client)
	require.NoError(t, err)
	return func(ctx context.Context, token fencelock.Token) (int, error) {
		n, err := fence.Get(ctx, counter, token, counter).Int()
		if err != nil && !errors.Is(err, goredis.Nil) {
			return 0, err
		}
		return n + 1, fence.Set(ctx, counter, token, counter, n+1)
	}
}

func TestTheClientIsACopyOfTheExample(t *testing.T) {
	code := func(file string) string {
		text, err := os.ReadFile(file)
		require.NoError(t, err)
		return string(text[strings.Index(string(text), "\nimport ("):])
	}
	require.Equal(t, code("../../../../examples/mongodb/open.go"), code("openmongo_test.go"))
}

// go-redis would log each failed dial.
func init() { logging.Disable() }
