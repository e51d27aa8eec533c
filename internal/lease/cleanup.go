package lease

import "time"

// cleanUpWait is how long the last waiter waits for the clean-up of its attempt. Its process may
// exit next, and a place that stayed in the server's queue would block the lock for a TTL. Acquire
// has 100 ms to return, of which a driver may need 50.
const cleanUpWait = 40 * time.Millisecond

// goForLocked starts a goroutine that makes or undoes attempts of e.
func (l *Locker) goForLocked(e *entry, f func()) {
	e.tasks++
	l.tasks.Go(func() {
		f()
		l.mu.Lock()
		defer l.mu.Unlock()
		if e.tasks--; e.tasks == 0 && e.cleanedUp != nil {
			close(e.cleanedUp)
			e.cleanedUp = nil
		}
	})
}

// awaitCleanUp is called by a waiter that has left e because its ctx has ended.
func (l *Locker) awaitCleanUp(e *entry) {
	l.mu.Lock()
	wait := l.entries[e.entryID] != e && e.tasks > 0
	if wait && e.cleanedUp == nil {
		e.cleanedUp = make(chan struct{})
	}
	cleanedUp := e.cleanedUp
	l.mu.Unlock()
	if wait {
		select {
		case <-cleanedUp:
		case <-time.After(cleanUpWait):
		}
	}
}
