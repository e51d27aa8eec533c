package locktest

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/fencelock/fencelock"
)

// Close ends the waits of its own Locker, and releases its locks. It does not touch
// the locks of others.
func closeEndsEverything(t *tester) {
	l, other := t.newLocker(), t.newLocker()
	name, othersName := t.newName(), t.newName()
	lock, othersLock := t.acquire(l, name), t.acquire(other, othersName)
	const waiters = 10
	results := make(chan error, 2*waiters)
	for range waiters {
		for _, name := range []string{name, othersName} {
			go func() {
				_, err := l.Acquire(context.Background(), name)
				results <- err
			}()
		}
	}
	t.checkStaysHeld(lock, 50*time.Millisecond) // gives the waiters time to start
	var running sync.WaitGroup
	for range 3 {
		running.Go(func() {
			if err := l.Close(t.withTimeout(longWait)); err != nil {
				t.Errorf("Close, called three times at once: %v", err)
			}
		})
	}
	running.Wait()
	if reason := t.waitForLoss(lock, shortWait).Reason; reason != fencelock.Closed {
		t.Errorf("after Close, the reason of the loss is %q, want %q", reason, fencelock.Closed)
	}
	for range 2 * waiters {
		select {
		case err := <-results:
			if !errors.Is(err, fencelock.ErrClosed) {
				t.Errorf("Acquire that was waiting during Close: %v, want ErrClosed", err)
			}
		case <-time.After(shortWait):
			t.Fatal("Close has returned, but an Acquire is still waiting")
		}
	}
	for what, acquire := range map[string]acquireFunc{"Acquire": l.Acquire, "TryAcquire": l.TryAcquire} {
		if _, err := acquire(t.withTimeout(longWait), name); !errors.Is(err, fencelock.ErrClosed) {
			t.Errorf("%s after Close: %v, want ErrClosed", what, err)
		}
	}
	if err := lock.Release(t.withTimeout(longWait)); !errors.Is(err, fencelock.ErrLost) {
		t.Errorf("Release after Close: %v, want ErrLost", err)
	}
	next, err := other.TryAcquire(t.withTimeout(longWait), name)
	if err != nil {
		t.Fatalf("Close has returned, but its lock is not free: %v", err)
	}
	t.release(next)
	t.checkStaysHeld(othersLock, 0)
	t.release(othersLock)
}

// Close undoes attempts that are still waiting for the server's reply, and returns
// only when this is done.
func closeUndoesPendingAttempts(t *tester) {
	l, link := t.newLockerWithLink()
	other, names := t.newLocker(), t.newNamesUpTo(10)
	t.release(t.acquire(l, t.newName())) // connects to the server
	link.Delay(300 * time.Millisecond)
	results := make(chan error, len(names))
	for _, name := range names {
		go func() {
			_, err := l.Acquire(context.Background(), name)
			results <- err
		}()
	}
	observer := t.newLocker()
	t.waitUntil("the first attempt has reached the server", longWait, func() bool {
		// Status does not compete with a client that needs several round trips.
		if _, ok := observer.(fencelock.Inspector); ok {
			return t.status(observer, names[0]).Held
		}
		lock, err := observer.TryAcquire(context.Background(), names[0])
		if err == nil {
			t.release(lock)
		}
		return errors.Is(err, fencelock.ErrHeld)
	})
	if err := l.Close(t.withTimeout(longWait)); err != nil {
		t.Fatalf("Close: %v", err)
	}
	undone := 0
	for range names {
		if err := <-results; err != nil {
			undone++
			if !errors.Is(err, fencelock.ErrClosed) {
				t.Errorf("Acquire that was pending during Close: %v, want ErrClosed", err)
			}
		}
	}
	for _, name := range names {
		lock, err := other.TryAcquire(t.withTimeout(longWait), name)
		if err != nil {
			t.Fatalf("Close has returned, but it has left something on the server: %v", err)
		}
		t.release(lock)
	}
	if undone == 0 {
		t.repeat("all attempts succeeded before Close; does Link.Delay work?")
	}
}
