package locktest

import (
	"errors"
	"time"

	"github.com/fencelock/fencelock"
)

// With the option MinHold, a lock stays taken after its release, for everybody. It even
// stays taken if the Locker is closed.
func minHoldKeepsLockTaken(t *tester) {
	t.requireMinHold()
	const hold = 3 * time.Second
	l, other, name := t.newLocker(), t.newLocker(), t.newName()
	t.release(t.acquire(l, name)) // the first use of a name may take most of hold
	start := time.Now()
	lock := t.acquire(l, name, fencelock.MinHold(hold))
	t.release(lock)
	var lost *fencelock.LostError
	if err := lock.Err(); !errors.As(err, &lost) || lost.Reason != fencelock.Released {
		t.Errorf("Err() after Release = %v, want a *LostError with the reason Released", err)
	}
	for _, locker := range []Locker{l, other} {
		_, err := locker.TryAcquire(t.withTimeout(longWait), name)
		if took := time.Since(start); took >= hold {
			t.repeat("Acquire, Release and TryAcquire took %v; does Release wait for MinHold(%v)?", took, hold)
		}
		if !errors.Is(err, fencelock.ErrHeld) {
			t.Fatalf("TryAcquire within the time of MinHold: %v, want ErrHeld", err)
		}
	}
	closed := make(chan error, 1)
	go func() { closed <- l.Close(t.withTimeout(longWait)) }()
	next := t.acquire(other, name)
	switch took := time.Since(start); {
	case took < hold:
		t.Errorf("with MinHold(%v), the next process got the lock after %v", hold, took)
	case t.since(start) > hold+shortWait:
		t.Errorf("with MinHold(%v), the next process got the lock only after %v", hold, took)
	}
	if next.Token() <= lock.Token() {
		t.Errorf("the next holder got the token %d after %d, want a higher one", next.Token(), lock.Token())
	}
	if err := <-closed; err != nil {
		t.Errorf("Close: %v", err)
	}
	if err := lock.Release(t.withTimeout(longWait)); err != nil {
		t.Errorf("second Release: %v, want nil, as before", err)
	}
	t.checkStaysHeld(next, 0)
	t.release(next)
}

// If the lock was held for long enough, MinHold changes nothing. And an operator can end
// it before its time.
func minHoldEnds(t *tester) {
	t.requireMinHold()
	l, other := t.newLocker(), t.newLocker()
	name, broken := t.newName(), t.newName()
	lock := t.acquire(l, name, fencelock.MinHold(50*time.Millisecond))
	t.checkStaysHeld(lock, 100*time.Millisecond)
	t.release(lock)
	next, err := other.TryAcquire(t.withTimeout(longWait), name)
	if err != nil {
		t.Fatalf("TryAcquire after the time of MinHold and a Release: %v", err)
	}
	t.release(next)

	t.breaker(other) // without Break, Close might have to wait until the time set by MinHold is over
	lock = t.acquire(l, broken, fencelock.MinHold(longTTL))
	t.release(lock)
	t.checkHeld(other, broken)
	t.breakLock(other, broken, t.status(other, broken).Token)
	t.checkFree(other, broken)
}
