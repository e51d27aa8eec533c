//go:build newest

package redis_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/testserver"
	"github.com/fencelock/fencelock/redis"
)

// scripts/test-newest runs this test, because the oldest go-redis that we support has no AutoPipeline.
func TestConformanceWithAutoPipeline(t *testing.T) {
	t.Parallel()
	server := testserver.StartRedis(t)
	broken := testserver.StartRedis(t)
	broken.Do("ACL", "SETUSER", "default", "-@scripting")
	runConformance(t, server, broken, func(t testing.TB, addr string) redis.Client {
		client, err := dial(t, addr).AutoPipeline()
		require.NoError(t, err)
		return client
	})
}
