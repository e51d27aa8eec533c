package jobtest_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/jobtest"
)

// mailer puts its letter into the outbox a, once, as b records. It sends what it finds there, and
// empties the outbox with set.
func mailer(letter string, set setter, sent map[string]bool) redisJob {
	const queue = `
		if redis.call('GET', KEYS[1]) == '100' and not redis.call('GET', KEYS[2]):find(ARGV[1]) then
			redis.call('SET', KEYS[1], ARGV[1])
			redis.call('APPEND', KEYS[2], ARGV[1])
		end
		return redis.call('GET', KEYS[1])`
	return func(ctx context.Context, c clients) error {
		return retryLocked(ctx, c, func(ctx context.Context, token fencelock.Token) error {
			for {
				found, err := c.fence.Do(ctx, "a", token, queue, bothKeys, letter)
				if err != nil || found == "100" {
					return err
				}
				send := func() error { sent[fmt.Sprint(found)] = true; return nil }
				if err = c.process.Call(ctx, send); err != nil {
					return err
				}
				if err = set(ctx, c, "a", token, 100); err != nil {
					return err
				}
			}
		})
	}
}

// newMailers returns a store whose data is the letters that have been sent, and two jobs.
func newMailers(t *testing.T, set setter) (store, []jobtest.Job) {
	s, sent := newRedisStore(t), map[string]bool{}
	reset := func() error { clear(sent); return s.reset() }
	read := func() (string, error) { return fmt.Sprint(sent), nil }
	return store{reset, read}, s.open(mailer("x", set, sent), mailer("y", set, sent))
}

// The late clean-up of A drops the letter of B. That shows only if B cannot send it from memory.
func TestALateWriteThatSpoilsARetryIsCaught(t *testing.T) {
	long(t)
	s, jobs := newMailers(t, plainSet)
	failure := s.failure(t, jobs...)
	require.Contains(t, failure, wrongData+": it is map[x:true], but should be map[x:true y:true]")
	require.Contains(t, failure, "B does not reach the fake")
}

// Only a lost call shows that these jobs need their fence.
func TestTheCheckForTokensLosesCalls(t *testing.T) {
	long(t)
	s, jobs := newMailers(t, fencedSet)
	jobtest.Run(t, s.reset, s.read, jobs...)
}

// The job counts, and then tells a fake that the count may have changed. Nobody repeats that call.
func TestAJobWithoutRetryLosesNoCall(t *testing.T) {
	long(t)
	s, told := newRedisStore(t), false
	reset := func() error { told = false; return s.reset() }
	read := func() (string, error) {
		data, err := s.read()
		return fmt.Sprint(data, " changed in secret: ", data != "[100 100]" && !told), err
	}
	jobtest.Run(t, reset, read, s.open(func(ctx context.Context, c clients) error {
		err := rightCounter(ctx, c)
		if errors.Is(err, fencelock.ErrStale) {
			return err
		}
		return errors.Join(err, c.process.Call(ctx, func() error { told = true; return nil }))
	})...)
}
