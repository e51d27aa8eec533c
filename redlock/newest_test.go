//go:build newest

package redlock

import (
	"testing"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
)

// scripts/test-newest runs this test, because the oldest go-redis that we support has no AutoPipeline.
func TestConformanceWithAutoPipeline(t *testing.T) {
	runConformance(t, func(tb testing.TB, nodes []redis.UniversalClient, opts ...fencelock.Option) *Locker {
		for i, node := range nodes {
			client, err := node.(*redis.Client).AutoPipeline()
			require.NoError(tb, err)
			nodes[i] = client
		}
		return open(tb, nodes, opts...)
	})
}
