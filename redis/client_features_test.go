package redis_test

import (
	"testing"

	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/redis"
)

func TestCheckFindsTheCacheOfTheClient(t *testing.T) {
	t.Parallel()
	client := goredis.NewClient(&goredis.Options{
		Addr: testserver.StartRedis(t).Addr(), Protocol: 3,
		ClientSideCacheConfig: &goredis.ClientSideCacheConfig{MaxEntries: 100},
	})
	t.Cleanup(func() { _ = client.Close() })
	testlock.Check(t, open(t, client)).Require(t, "cache", fencelock.LevelUnknown, "WithoutCache")
}

func TestConformanceWithAutoPipeline(t *testing.T) {
	if testing.Short() {
		t.Skip("repeats the conformance suite")
	}
	t.Parallel()
	server := testserver.StartRedis(t)
	broken := testserver.StartRedis(t)
	broken.Do("ACL", "SETUSER", "default", "-@scripting")
	runConformance(t, server, broken, func(t testing.TB, plain *goredis.Client) redis.Client {
		client, err := plain.AutoPipeline()
		require.NoError(t, err)
		return client
	})
}
