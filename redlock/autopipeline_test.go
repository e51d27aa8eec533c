package redlock

import (
	"testing"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
)

func TestConformanceWithAutoPipeline(t *testing.T) {
	if testing.Short() {
		t.Skip("repeats the conformance suite")
	}
	runConformance(t, func(tb testing.TB, nodes []redis.UniversalClient, opts ...fencelock.Option) *Locker {
		for i, node := range nodes {
			client, err := node.(*redis.Client).AutoPipeline()
			require.NoError(tb, err)
			nodes[i] = client
		}
		return open(tb, nodes, opts...)
	})
}
