package locktest

import (
	"errors"
	"time"

	"github.com/fencelock/fencelock"
)

// A store of package cas must not read from a replica that lags. Otherwise a job with Wait(0) is
// skipped although its lock is free. Acquire hides that fault, because it tries again.
//
// A store may throttle so many requests for one name. Therefore only ErrHeld fails a TryAcquire
// here, and a slow store gets fewer rounds.
func releasedLockIsFreeAtOnce(t *tester) {
	lockers, name := []Locker{t.newLocker(), t.newLocker(), t.newLocker()}, t.newName()
	t.releaseDespiteThrottling(t.acquire(lockers[0], name))
	began := time.Now()
	for round := 1; round <= t.rounds(800) && time.Since(began) < longWait; round++ {
		l := lockers[round%len(lockers)]
		lock, err := l.TryAcquire(t.withTimeout(longWait), name)
		if errors.Is(err, fencelock.ErrHeld) {
			t.Fatalf("TryAcquire after another Locker's Release has returned: %v; "+
				"does the store read from a cache, or from a replica that lags?", err)
		}
		if err != nil { // the attempt may have got the lock, and Acquire waits until it is undone
			lock = t.acquire(l, name)
		}
		t.releaseDespiteThrottling(lock)
	}
}

// releaseDespiteThrottling returns when lock is free, or ends the case. A release that has failed
// goes on in the background, and a second call waits for its result.
func (t *tester) releaseDespiteThrottling(lock fencelock.Lock) {
	t.Helper()
	if lock.Release(t.withTimeout(longWait)) == nil {
		return
	}
	if err := lock.Release(t.withTimeout(longTTL)); err != nil {
		t.Fatalf("Release of %.60q: %v", lock.Name(), err)
	}
}
