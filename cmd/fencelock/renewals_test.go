//go:build unix

package main

import (
	"context"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
)

// renewEnv makes the command renew its lock all the time. So it notices a loss soon, although its
// TTL is so long that no stall ends the lock.
const renewEnv = "FENCELOCK_TEST_RENEW"

// renewOften changes all openers, for renewEnv.
func renewOften() {
	for scheme, styles := range openers {
		renewing := make(map[string]opener) // two schemes may share their styles
		for style, plain := range styles {
			renewing[style] = func(a address, opts []fencelock.Option) (backend, error) {
				b, err := plain(a, opts)
				b.locker = renewingLocker{b.locker}
				return b, err
			}
		}
		openers[scheme] = renewing
	}
}

type renewingLocker struct{ locker }

func (l renewingLocker) Acquire(ctx context.Context, name string, opts ...fencelock.Option) (fencelock.Lock, error) {
	lock, err := l.locker.Acquire(ctx, name, opts...)
	if err != nil {
		return nil, err
	}
	go func() { // ends with the lock
		for ; lock.Err() == nil; time.Sleep(100 * time.Millisecond) {
			lease.RenewNow(lock)
		}
	}()
	return lock, nil
}
