package jobtest_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/jobtest"
	"github.com/fencelock/fencelock/redis"
)

// Prune runs only between the calls of Run, whose last check uses one token for many trials.
func TestAPrunableFenceProtectsAJob(t *testing.T) {
	long(t)
	s := newRedisStore(t)
	pruner, err := redis.NewFence(s.admin, redis.Prunable())
	require.NoError(t, err)
	prunable := func(job redisJob) []jobtest.Job {
		return s.open(func(ctx context.Context, c clients) (failure error) {
			if c.fence, failure = redis.NewFence(c.redis, redis.Prunable()); failure != nil {
				return failure
			}
			return job(ctx, c)
		})
	}
	for range 2 {
		jobtest.Run(t, s.reset, s.read, prunable(rightCounter)...)
		s.server.StepClock(2 * time.Hour)
		deleted, failure := pruner.Prune(t.Context(), time.Hour)
		require.NoError(t, failure)
		require.EqualValues(t, 1, deleted)
	}
	require.Contains(t, s.failure(t, prunable(counter("a", fencedGet, plainSet))...), wrongData)
}
