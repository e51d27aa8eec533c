package migrating

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/bsm/redislock"
	"github.com/go-redsync/redsync/v4"
	redsyncredis "github.com/go-redsync/redsync/v4/redis/goredis/v9"
	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/redis"
)

var oldLibraries = map[string]func(c *goredis.Client, expiry time.Duration) oldLocker{
	"redsync": func(c *goredis.Client, expiry time.Duration) oldLocker {
		return fromRedsync(redsync.New(redsyncredis.NewPool(c)), redsync.WithExpiry(expiry))
	},
	"redislock": func(c *goredis.Client, expiry time.Duration) oldLocker {
		return fromRedislock(redislock.New(c), expiry, func() redislock.RetryStrategy {
			return redislock.LimitRetry(redislock.LinearBackoff(100*time.Millisecond), 50)
		})
	},
}

func newLocker(t *testing.T, c *goredis.Client, opts ...fencelock.Option) *redis.Locker {
	t.Helper()
	locker, err := redis.New(c, opts...)
	require.NoError(t, err)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		require.NoError(t, locker.Close(ctx))
	})
	return locker
}

func TestWithBothStartsAgainIfTheOldLockExpiresDuringTheWait(t *testing.T) {
	t.Parallel()
	for library, open := range oldLibraries {
		t.Run(library, func(t *testing.T) {
			t.Parallel()
			ctx, c := t.Context(), redisClient(t, testserver.StartRedis(t))
			takeOld, locker := open(c, time.Minute), newLocker(t, c)
			blocker, err := newLocker(t, c).Acquire(ctx, "report")
			require.NoError(t, err)

			var attempts, runs atomic.Int32
			counting := func(ctx context.Context, name string) (oldLock, error) {
				attempts.Add(1)
				return takeOld(ctx, name)
			}
			result := make(chan error, 1)
			go func() {
				result <- withBoth(ctx, counting, locker, "report", func(context.Context, fencelock.Token) error {
					runs.Add(1)
					return nil
				})
			}()
			expireOld := func() bool { return c.Del(ctx, "report").Val() == 1 }
			require.Eventually(t, expireOld, time.Minute, time.Millisecond)
			ofOldInstance, err := takeOld(ctx, "report")
			require.NoError(t, err)
			require.NoError(t, blocker.Release(ctx))

			require.Eventually(t, func() bool { return attempts.Load()+runs.Load() > 1 }, time.Minute, time.Millisecond)
			require.Zero(t, runs.Load(), "an old instance holds the lock")
			require.Zero(t, c.Exists(ctx, "fencelock/report").Val(), "the new lock is free meanwhile")
			require.NoError(t, ofOldInstance.release(ctx))
			require.NoError(t, <-result)
			require.EqualValues(t, 1, runs.Load())
			require.Zero(t, c.Exists(ctx, "report", "fencelock/report").Val())
		})
	}
}

func TestWithBothGivesUpAndNeverRepeatsTheWork(t *testing.T) {
	t.Parallel()
	locker := newLocker(t, redisClient(t, testserver.StartRedis(t)))
	failure := errors.New("failure")
	for _, tc := range []struct {
		extend         error
		releases, runs int
	}{{failure, 3, 0}, {nil, 1, 1}} {
		var releases, runs int
		takeOld := func(context.Context, string) (oldLock, error) {
			return oldLock{
				extend:  func(context.Context) error { return tc.extend },
				release: func(context.Context) error { releases++; return nil },
			}, nil
		}
		work := func(context.Context, fencelock.Token) error { runs++; return failure }
		assert.ErrorIs(t, withBoth(t.Context(), takeOld, locker, "report", work), failure)
		assert.Equal(t, tc.releases, releases)
		assert.Equal(t, tc.runs, runs)
	}
}

func TestRefreshOfRedislockReportsALossAsNotObtained(t *testing.T) {
	t.Parallel()
	ctx, c := t.Context(), redisClient(t, testserver.StartRedis(t))
	lock, err := redislock.Obtain(ctx, c, "report", time.Minute, nil)
	require.NoError(t, err)
	require.NoError(t, c.Del(ctx, "report").Err())
	require.ErrorIs(t, lock.Refresh(ctx, time.Minute, nil), redislock.ErrNotObtained)
	require.ErrorIs(t, lock.Release(ctx), redislock.ErrLockNotHeld)
}

func TestWithBothCanSkipAJobThatANewInstanceRuns(t *testing.T) {
	t.Parallel()
	ctx, c := t.Context(), redisClient(t, testserver.StartRedis(t))
	_, err := newLocker(t, c).Acquire(ctx, "report")
	require.NoError(t, err)
	work := func(context.Context, fencelock.Token) error { return errors.New("the job has run") }
	err = withBoth(ctx, oldLibraries["redsync"](c, time.Minute), newLocker(t, c), "report", work, fencelock.Wait(0))
	require.ErrorIs(t, err, fencelock.ErrHeld)
	require.Zero(t, c.Exists(ctx, "report").Val(), "the old lock is released")
}
