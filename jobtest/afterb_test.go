package jobtest_test

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/jobtest"
)

// withFake returns a store whose data includes what a fake has received.
func withFake(s *redisStore, received map[string]bool) store {
	reset := func() error { clear(received); return s.reset() }
	read := func() (string, error) {
		data, err := s.read()
		return fmt.Sprint(data, received), err
	}
	return store{reset, read}
}

// retryLocked runs work under the lock "a", with a caller that retries.
func retryLocked(
	ctx context.Context, c clients, work func(context.Context, fencelock.Token) error, final ...error,
) error {
	try := func(ctx context.Context) error { return fencelock.WithLock(ctx, c.locker, "a", work) }
	return c.process.Retry(ctx, try, final...)
}

// booking is a saga that charges a guest, and stores the guest in a, which is the only room. If the
// room is taken, it refunds the charge, and stores the guest in b as cancelled.
func booking(guest int, refundsFirst bool, bank map[string]bool) redisJob {
	return func(ctx context.Context, c clients) error {
		transfer := func(ctx context.Context, kind string) error {
			return c.process.Call(ctx, func() error { bank[fmt.Sprint(kind, guest)] = true; return nil })
		}
		cancel := func(ctx context.Context, token fencelock.Token) error {
			first := func() error { return c.fence.Set(ctx, "a", token, "b", guest) }
			second := func() error { return transfer(ctx, "refund") }
			if refundsFirst {
				first, second = second, first
			}
			if err := first(); err != nil {
				return err
			}
			return cmp.Or(second(), errGivenUp)
		}
		return retryLocked(ctx, c, func(ctx context.Context, token fencelock.Token) error {
			cancelled, err := c.fence.Get(ctx, "a", token, "b").Int()
			if err != nil || cancelled == guest {
				return cmp.Or(err, errGivenUp)
			}
			if err = transfer(ctx, "charge"); err != nil {
				return err
			}
			switch room, err := fencedGet(ctx, c, "a", token); {
			case err != nil, room == guest:
				return err
			case room == 100:
				return fencedSet(ctx, c, "a", token, guest)
			}
			return cancel(ctx, token)
		}, errGivenUp)
	}
}

func TestThePathOfTheSecondGuestMeetsFaults(t *testing.T) {
	long(t)
	r, bank := newRedisStore(t), map[string]bool{}
	failure := withFake(r, bank).failure(t, r.open(booking(1, false, bank), booking(2, false, bank))...)
	require.Contains(t, failure, wrongData+": it is [2 1]map[charge1:true charge2:true], but")
	require.Contains(t, failure, "B returns nil\nA gets the lock")
}

func TestASagaThatRefundsFirstPasses(t *testing.T) {
	long(t)
	r, bank := newRedisStore(t), map[string]bool{}
	s := withFake(r, bank)
	jobtest.Run(t, s.reset, s.read, r.open(booking(1, true, bank), booking(2, true, bank))...)
}

// The job counts in a, and sets b to 1 as its id. It takes a failed read of b for "not done".
func TestARepeatOfFinishedWorkMeetsFaults(t *testing.T) {
	t.Parallel()
	s := newRedisStore(t)
	failure := s.failure(t, s.open(func(ctx context.Context, c clients) error {
		c.process.NeedsNoToken()
		return retryLocked(ctx, c, func(ctx context.Context, token fencelock.Token) error {
			if done, _ := c.fence.Get(ctx, "a", token, "b").Int(); done == 1 {
				return nil
			}
			n, err := fencedGet(ctx, c, "a", token)
			if err != nil {
				return err
			}
			_, err = c.fence.Do(ctx, "a", token, mset, bothKeys, n+1, 1)
			return err
		})
	})...)
	require.Contains(t, failure, "it is [102 1], but should be [101 1]")
	require.Contains(t, failure, "B returns nil\nA gets the lock")
}

// Each run empties a report and fills it again. The first error breaks the process for good, as it
// does if a job has a single connection. So only a new process can finish the report.
func TestARepeatIsRetriedUntilItAnswers(t *testing.T) {
	long(t)
	s := newRedisStore(t)
	jobtest.Run(t, s.reset, s.read, s.open(func(ctx context.Context, c clients) error {
		c.process.NeedsNoToken()
		var broken error
		return retryLocked(ctx, c, func(ctx context.Context, token fencelock.Token) error {
			for _, lines := range []int{0, 7} {
				if broken == nil {
					broken = fencedSet(ctx, c, "a", token, lines)
				}
			}
			return broken
		})
	})...)
}

// Only the process that has paid returns nil. That answers the request, so the error of the others
// need not be final.
func TestARepeatThatAlwaysFailsOwesNoAnswer(t *testing.T) {
	long(t)
	const pay = `
		if redis.call('GET', KEYS[1]) == '100' then redis.call('MSET', KEYS[1], 2, KEYS[2], ARGV[1]) end
		return redis.call('GET', KEYS[2])`
	s := newRedisStore(t)
	jobtest.Run(t, s.reset, s.read, s.open(func(ctx context.Context, c clients) error {
		process := rand.Text()
		return c.process.Retry(ctx, func(ctx context.Context) error {
			payer, err := c.redis.Eval(ctx, pay, []string{"a", "payer"}, process).Text()
			if err == nil && payer != process {
				return errors.New("already paid")
			}
			return err
		})
	})...)
}

// If this job met a fault after B, it would find the write of B, and so report a second success.
func TestAJobWithoutRetryMayAskTheStoreAfterAnUnknownOutcome(t *testing.T) {
	long(t)
	s := newRedisStore(t)
	jobtest.Run(t, s.reset, s.read, s.open(func(ctx context.Context, c clients) error {
		c.process.NeedsNoToken()
		pay := func(ctx context.Context, token fencelock.Token) error {
			const script = `return redis.call('GETSET', KEYS[1], 2)`
			switch before, err := c.fence.Do(ctx, "a", token, script, []string{"a"}); {
			case before == "2":
				return errors.New("already paid")
			case err == nil, errors.Is(err, fencelock.ErrStale):
				return err
			}
			if state, err := fencedGet(ctx, c, "a", token); err != nil || state == 2 {
				return err
			}
			return errors.New("not paid")
		}
		return fencelock.WithLock(ctx, c.locker, "a", pay)
	})...)
}
