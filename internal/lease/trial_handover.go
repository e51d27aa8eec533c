package lease

import (
	"context"
	"errors"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/backoff"
)

const (
	// wakeLimit, and some round trips, is how soon a waiter that is woken has the lock. It is below
	// the second after which drivers look for a wake-up that got lost.
	wakeLimit = 700 * time.Millisecond

	// wakeRounds is how often a wake-up must fail to arrive. Once may be a busy machine.
	wakeRounds = 3

	// sleeperBackoff is so long because a pause has full jitter. A poll that fell within wakeLimit
	// would pass for a wake-up.
	sleeperBackoff = 365 * 24 * time.Hour
)

// handOver passes the lock from holder to a waiter, and reports whether the server woke the waiter.
// At first the waiter is a contender that hardly polls, so it gets the lock in time only if woken.
func (t *trial) handOver(ctx context.Context, holder, poller *Locker) (woken bool, err error) {
	if !t.Polls {
		s := t.settings
		s.BackoffMin, s.BackoffMax = sleeperBackoff, sleeperBackoff
		sleeper, addErr := t.addContender(t.NewDriver, s)
		if addErr != nil {
			return false, addErr
		}
		for range wakeRounds {
			listened, roundErr := t.handOverTo(ctx, holder, sleeper, wakeLimit+20*t.roundTrip)
			if roundErr == nil && listened {
				return true, nil
			}
			if roundErr != nil && !errors.Is(roundErr, errNotHandedOver) {
				return false, roundErr
			}
		}
	}
	_, err = t.handOverTo(ctx, holder, poller, stepLimit)
	return false, err
}

var errNotHandedOver = errors.New("a waiter did not get the lock after its release")

// handOverTo returns errNotHandedOver if waiter does not have the lock within limit after its
// release. listened is the answer of Checkup.Listens just before the release.
func (t *trial) handOverTo(ctx context.Context, holder, waiter *Locker, limit time.Duration) (listened bool, err error) {
	held, err := t.acquire(ctx, holder)
	if err != nil {
		return false, err
	}
	var next fencelock.Lock
	var waitErr error
	waiting, giveUp := context.WithCancel(ctx)
	returned, markReturned := context.WithCancel(context.Background())
	go func() {
		defer markReturned()
		next, waitErr = waiter.Acquire(waiting, t.name, fencelock.Wait(3*stepLimit))
	}()
	defer func() {
		giveUp()
		<-returned.Done()
	}()

	listened = t.letQueue(returned, waiter)
	if returned.Err() != nil {
		if waitErr != nil {
			return false, waitErr
		}
		return false, twoHolders(held)
	}
	if err = releaseInTrial(ctx, held); err != nil {
		return false, err
	}
	tooLate := time.AfterFunc(limit, giveUp)
	<-returned.Done()
	inTime := tooLate.Stop()
	switch {
	case waitErr != nil && !inTime && ctx.Err() == nil:
		return false, errNotHandedOver
	case waitErr != nil:
		return false, waitErr
	}
	if err = t.checkToken(next); err != nil {
		return false, err
	}
	return listened, releaseInTrial(ctx, next)
}

// letQueue waits until waiter has been refused and has had the time to enter the server's queue, or
// until ctx ends. It reports false if the driver says that the server cannot wake it.
func (t *trial) letQueue(ctx context.Context, waiter *Locker) (listens bool) {
	limited, cancel := context.WithTimeout(ctx, stepLimit)
	defer cancel()
	_ = pollUntil(limited, func() bool {
		waiter.mu.Lock()
		defer waiter.mu.Unlock()
		e := waiter.onlyEntryLocked()
		return e != nil && e.heldElsewhere
	})
	if t.Listens != nil && !t.Polls {
		subscribing, stop := context.WithTimeout(ctx, wakeLimit+20*t.roundTrip)
		defer stop()
		if pollUntil(subscribing, func() bool { return t.Listens(waiter.driver) }) != nil {
			return false
		}
	}
	_ = backoff.Sleep(ctx, 50*time.Millisecond+5*t.roundTrip)
	return t.Listens == nil || t.Polls || t.Listens(waiter.driver)
}
