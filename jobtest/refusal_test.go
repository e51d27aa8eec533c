package jobtest_test

import (
	"context"
	"crypto/rand"
	"errors"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
)

// ifLockingFails is a counter that calls otherwise if it does not get its lock. It waits
// for a holder, so only a refusal leads there.
func ifLockingFails(set setter, otherwise redisJob) redisJob {
	return func(ctx context.Context, c clients) error {
		locked := false
		get := func(ctx context.Context, c clients, key string, token fencelock.Token) (int, error) {
			locked = true
			return fencedGet(ctx, c, key, token)
		}
		err := counter("a", get, set)(ctx, c)
		if locked || ctx.Err() != nil {
			return err
		}
		return otherwise(ctx, c)
	}
}

func TestAnotherPathAfterARefusalCountsAsRight(t *testing.T) {
	t.Parallel()
	for name, path := range map[string]redisJob{
		"a queue": func(ctx context.Context, c clients) error { return c.redis.Incr(ctx, "b").Err() },
		"a crash": func(context.Context, clients) error { panic("no lock") },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newRedisStore(t)
			said := s.watch(t, s.open(ifLockingFails(fencedSet, path))...)
			require.Empty(t, said.failure)
			require.Contains(t, strings.Join(said.logs, "\n"), "job 1 takes another path")
		})
	}
}

// Only a refusal reaches this queue, so a right test need not know it.
func TestAQueueThatResetDoesNotClearCausesNoFalseAlarm(t *testing.T) {
	t.Parallel()
	enqueue := func(ctx context.Context, c clients) error { return c.redis.SAdd(ctx, "queue", rand.Text()).Err() }
	const drain = `
		local queued = redis.call('SCARD', KEYS[2])
		redis.call('DEL', KEYS[2])
		return redis.call('SET', KEYS[1], ARGV[1] + queued)`
	setAndDrain := func(ctx context.Context, c clients, key string, token fencelock.Token, n int) error {
		_, err := c.fence.Do(ctx, key, token, drain, []string{key, "queue"}, n)
		return err
	}
	s := newRedisStore(t)
	said := s.watch(t, s.open(ifLockingFails(setAndDrain, enqueue))...)
	require.Empty(t, said.failure)
	require.Contains(t, strings.Join(said.logs, "\n"), "reset does not clear")

	if testing.Short() {
		return
	}
	s = newRedisStore(t)
	failure := s.failure(t, s.open(goOn(false), ifLockingFails(setAndDrain, enqueue))...)
	require.Contains(t, failure, "A is job 1", "the refusals of an earlier job are tested")
}

func TestAnErrorOfReadIsNotTakenForAnotherPath(t *testing.T) {
	t.Parallel()
	s, refused := newRedisStore(t), atomic.Bool{}
	read := func() (string, error) {
		if refused.Swap(false) {
			return "", assert.AnError
		}
		return s.read()
	}
	job := ifLockingFails(fencedSet, func(context.Context, clients) error {
		refused.Store(true)
		return errors.New("no lock")
	})
	require.Contains(t, store{s.reset, read}.failure(t, s.open(job)...), "read has failed")
}
