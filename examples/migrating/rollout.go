package migrating

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/bsm/redislock"
	"github.com/go-redsync/redsync/v4"

	"github.com/fencelock/fencelock"
)

// oldLock is a lock that the old library has granted.
type oldLock struct {
	extend  func(context.Context) error // fails if the lock has expired
	release func(context.Context) error
}

// oldLocker takes a lock as the old code does, with the same key and expiry.
type oldLocker func(ctx context.Context, name string) (oldLock, error)

// withBoth is the code of the first roll-out. It calls work at most once, while it holds the old
// lock and the new one. If locker used the key of the old lock, the call would wait for itself.
//
// name must be the whole key of the old lock, or the call does not exclude the old instances. For
// the key "locks:report", give locker a prefix such as "locks:fencelock/".
//
// When no old instance is left, roll out code that takes only the new lock, with the same prefix
// and name.
//
// The old lock can expire during the wait for the new one, so withBoth extends it after that wait.
// If that fails, it releases both locks and starts again.
//
// The old lock is not renewed during the work. If your old code extends it, go on doing so.
//
// opts are for the new lock, such as Wait(0) if the old code makes one attempt. If the old code
// never unlocks, keep the old lock after the work, and pass MinHold. The new lock then stays taken
// after a failed extension, too.
//
// Check these settings:
//
//   - Keep the old lock's expiry. If it is below 30 s, as redsync's default of 8 s is, also use it
//     as the TTL. Otherwise a crashed holder blocks the old instances for longer than before.
//   - Allow the old lock more retries, because during the second roll-out its holder has to queue
//     behind the new instances.
//   - With redislock, give the ctx a deadline, or the retries end after one expiry.
func withBoth(ctx context.Context, takeOld oldLocker, locker fencelock.Locker, name string,
	work func(context.Context, fencelock.Token) error, opts ...fencelock.Option,
) error {
	attempt := func() (again bool, err error) {
		old, err := takeOld(ctx, name)
		if err != nil {
			return false, err
		}
		defer old.release(context.WithoutCancel(ctx))
		err = fencelock.WithLock(ctx, locker, name, func(ctx context.Context, token fencelock.Token) error {
			if err := old.extend(ctx); err != nil { // it may have expired while we waited
				again = true // release both locks, and start again
				return fmt.Errorf("extending the old lock %q: %w", name, err)
			}
			return work(ctx, token)
		}, opts...)
		return again, err
	}
	const maxAttempts = 3
	for n := 1; ; n++ {
		if again, err := attempt(); !again || n == maxAttempts || ctx.Err() != nil {
			return err
		}
	}
}

func fromRedsync(rs *redsync.Redsync, opts ...redsync.Option) oldLocker {
	return func(ctx context.Context, name string) (oldLock, error) {
		mutex := rs.NewMutex(name, opts...)
		if err := mutex.LockContext(ctx); err != nil {
			return oldLock{}, err
		}
		return oldLock{
			extend: func(ctx context.Context) error {
				if ok, err := mutex.ExtendContext(ctx); !ok {
					return cmp.Or(err, redsync.ErrExtendFailed)
				}
				return nil
			},
			release: func(ctx context.Context) error {
				_, err := mutex.UnlockContext(ctx)
				return err
			},
		}, nil
	}
}

// fromRedislock calls retry for each lock, because a RetryStrategy may count its attempts.
func fromRedislock(client *redislock.Client, expiry time.Duration, retry func() redislock.RetryStrategy) oldLocker {
	return func(ctx context.Context, name string) (oldLock, error) {
		lock, err := client.Obtain(ctx, name, expiry, &redislock.Options{RetryStrategy: retry()})
		if err != nil {
			return oldLock{}, err
		}
		return oldLock{
			extend:  func(ctx context.Context) error { return lock.Refresh(ctx, expiry, nil) },
			release: lock.Release,
		}, nil
	}
}
