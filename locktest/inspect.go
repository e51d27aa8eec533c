package locktest

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/fencelock/fencelock"
)

// status returns the status of the lock on name. It skips the case if l has no method
// Status.
func (t *tester) status(l Locker, name string) fencelock.Status {
	t.Helper()
	inspector, ok := l.(fencelock.Inspector)
	if !ok {
		t.Skip("NOT TESTED: the Locker does not implement fencelock.Inspector")
	}
	status, err := inspector.Status(t.withTimeout(longWait), name)
	if err != nil {
		t.Fatalf("Status: %v", err)
	}
	return status
}

// breakLock ends the lease that begins with token. It skips the case if l has no
// method Break.
func (t *tester) breakLock(l Locker, name string, token fencelock.Token) {
	t.Helper()
	if err := t.breaker(l).Break(t.withTimeout(longWait), name, token); err != nil {
		t.Fatalf("Break: %v", err)
	}
}

func (t *tester) breaker(l Locker) fencelock.Breaker {
	t.Helper()
	breaker, ok := l.(fencelock.Breaker)
	if !ok {
		t.Skip("NOT TESTED: the Locker does not implement fencelock.Breaker")
	}
	return breaker
}

func statusDescribesLock(t *tester) {
	l, other, name := t.newLocker(), t.newLocker(), t.newName()
	if s := t.status(other, name); s.Held || s.For != 0 || !s.Since.IsZero() || s.Waiters > 0 {
		t.Errorf("Status of a name that was never locked: %+v", s)
	}
	before := time.Now()
	lock := t.acquire(l, name)
	s := t.status(other, name)
	if !s.Held || s.Token <= 0 || s.Token > lock.Token() || s.For < 0 || s.For > longTTL || s.Waiters > 0 {
		t.Errorf("Status of a lock with token %d, a TTL of %v and no waiters: %+v", lock.Token(), longTTL, s)
	}
	// We can compare the times, because the server runs on this machine.
	if !s.Since.IsZero() && (s.Since.Before(before.Add(-shortWait)) || s.Since.After(time.Now().Add(shortWait))) {
		t.Errorf("Status says that the lock has been held since %v, but it was acquired after %v", s.Since, before)
	}
	if s.Waiters == 0 { // a negative number means that the backend cannot count them
		ctx, cancel := context.WithCancel(t.withTimeout(longWait))
		result := acquireInBackground(ctx, t.newLocker(), name)
		t.waitUntil("Status reports one waiter", shortWait, func() bool { return t.status(other, name).Waiters == 1 })
		cancel()
		if err := (<-result).err; !errors.Is(err, context.Canceled) {
			t.Errorf("Acquire that was cancelled while it was waiting: %v, want context.Canceled", err)
		}
		t.waitUntil("Status reports no waiters", shortWait, func() bool { return t.status(other, name).Waiters == 0 })
	}
	t.release(lock)
	if s := t.status(other, name); s.Held || s.For != 0 || s.Token != 0 && s.Token < lock.Token() {
		t.Errorf("Status after the lock with token %d was released: %+v", lock.Token(), s)
	}
}

// The server must not keep a waiter whose Acquire was cancelled. Acquire returns when its
// context ends, and the clean-up takes less than a second after that.
func cancelledWaiterLeavesQueueSoon(t *tester) {
	holder, other, name := t.newLocker(), t.newLocker(), t.newName()
	lock := t.acquire(holder, name)
	t.requireWaiterCount(other, name)
	ctx, cancel := context.WithCancel(t.withTimeout(longWait))
	defer cancel()
	returned := t.acquireInBackground(ctx, t.newLocker(), name)
	t.waitForWaiters(other, name, 1)
	cancel()
	if err := (<-returned).err; !errors.Is(err, context.Canceled) {
		t.Fatalf("a cancelled Acquire returned %v, want context.Canceled", err)
	}
	t.waitUntil("the cancelled waiter has left the queue", shortWait, func() bool { return t.status(other, name).Waiters == 0 })
	t.release(lock)
}

// shortestTurn is how long a queue must keep a free lock for its first process. After that, it may
// take the process for dead, as the SQL leases and redlock do.
const shortestTurn = 100 * time.Millisecond

// If several goroutines of a process wait and the first of them gives up, the process must
// not have to queue again behind processes that came later.
func processKeepsPlaceInQueue(t *tester) {
	holder, early, late, name := t.newLocker(), t.newLocker(), t.newLocker(), t.newName()
	lock := t.acquire(holder, name)
	t.requireWaiterCount(holder, name)
	ctx, cancel := context.WithCancel(t.withTimeout(longWait))
	defer cancel()
	first := t.acquireInBackground(ctx, early, name)
	t.waitForWaiters(holder, name, 1)
	second := t.startWaiting(early, name)
	third := t.acquireInBackground(t.withTimeout(longWait), late, name)
	t.waitForWaiters(holder, name, 2)
	cancel()
	if err := (<-first).err; !errors.Is(err, context.Canceled) {
		t.Fatalf("a cancelled Acquire returned %v, want context.Canceled", err)
	}
	released := time.Now()
	t.release(lock)
	select {
	case got := <-second:
		if got.err != nil {
			t.Fatal(got.err)
		}
		t.release(got.lock)
	case got := <-third:
		if got.err != nil {
			t.Fatal(got.err)
		}
		// A process that has lost its place is overtaken in every run, so it fails either way.
		if took := time.Since(released); took >= shortestTurn {
			t.release(got.lock)
			if got = <-second; got.err != nil {
				t.Fatal(got.err)
			}
			t.release(got.lock)
			t.repeat("a process that came later got the lock first, but only after %v, when the turn of the "+
				"earlier one may have been over", took)
		}
		t.Fatal("a process that came later got the lock first")
	}
	got := <-third
	if got.err != nil {
		t.Fatal(got.err)
	}
	t.release(got.lock)
}

// acquireInBackground calls Acquire in another goroutine.
func (t *tester) acquireInBackground(ctx context.Context, l Locker, name string, opts ...fencelock.Option) <-chan acquireResult {
	result := make(chan acquireResult, 1)
	go func() {
		lock, err := l.Acquire(ctx, name, opts...)
		result <- acquireResult{lock, err}
	}()
	return result
}

// startWaiting is acquireInBackground for a goroutine that waits behind another one of l, which the
// server does not see. It returns when the call begins to watch its context.
func (t *tester) startWaiting(l Locker, name string) <-chan acquireResult {
	watched := make(chan struct{})
	ctx := watchedContext{t.withTimeout(longWait), sync.OnceFunc(func() { close(watched) })}
	result := t.acquireInBackground(ctx, l, name)
	select {
	case <-watched:
	case <-time.After(shortWait): // a Locker may poll Err instead
	}
	return result
}

// watchedContext reports the calls of Done.
type watchedContext struct {
	context.Context //nolint:containedctx // it is a context
	onDone          func()
}

func (c watchedContext) Done() <-chan struct{} {
	c.onDone()
	return c.Context.Done()
}

func (t *tester) requireWaiterCount(l Locker, name string) {
	t.Helper()
	if t.status(l, name).Waiters < 0 {
		t.Skip("NOT TESTED: the backend cannot count waiters")
	}
}

func (t *tester) waitForWaiters(l Locker, name string, n int) {
	t.Helper()
	start := time.Now()
	t.waitUntil(fmt.Sprintf("Status reports %d waiters", n), longWait, func() bool {
		if t.since(start) > shortWait {
			t.repeatIfStalled() // a waiter with a short TTL may have lost its place
		}
		return t.status(l, name).Waiters == n
	})
}

// Break takes the lock away from one holder. If the same Break is repeated later, it
// must not affect the next holder.
func breakEndsOnlyOneLease(t *tester) {
	l, other, name := t.newLocker(t.shortTTL()), t.newLocker(), t.newName()
	lock := t.acquire(l, name)
	token := t.status(other, name).Token
	if err := lock.Err(); err != nil { // other cases check that locks are renewed
		t.repeat("the lock ended before Break: %v", err)
	}
	t.breakLock(other, name, token)
	if s := t.status(other, name); s.Held {
		t.Errorf("Status after Break: %+v, want a free lock", s)
	}
	next, err := other.TryAcquire(t.withTimeout(longWait), name)
	if err != nil {
		t.Fatalf("TryAcquire after Break: %v", err)
	}
	if reason := t.waitForLoss(lock, t.backend.TTL+shortWait).Reason; reason == fencelock.Closed || reason == fencelock.Released {
		t.Errorf("after Break, the reason of the loss is %q, but nobody closed the Locker or released the lock", reason)
	}
	if err := releaseAndWait(lock); !errors.Is(err, fencelock.ErrLost) {
		t.Errorf("Release after Break: %v, want ErrLost", err)
	}
	if next.Token() <= lock.Token() {
		t.Errorf("the next holder got the token %d after %d, want a higher one", next.Token(), lock.Token())
	}
	t.breakLock(l, name, token)
	t.checkStaysHeld(next, t.backend.TTL)
	t.checkHeld(l, name)
	t.release(next)
	t.breakLock(l, name, next.Token()) // of a lock that is free: no error
}

// Goroutines of a process pass a lock on to each other, each with its own token. Break
// accepts the token of the present holder, whichever goroutine that is.
func breakAcceptsTokenOfPassedLock(t *tester) {
	l, other, name := t.newLocker(t.shortTTL()), t.newLocker(), t.newName()
	var lock fencelock.Lock
	start := time.Now()
	t.waitUntil("the lock is passed on", longWait, func() bool {
		if t.since(start) > shortWait {
			t.Skip("NOT TESTED: the Locker does not pass locks on")
		}
		// A lock is passed on only in the first milliseconds after its grant. So two goroutines wait before the grant, and
		// the first of them releases the lock at once.
		blocker := t.acquire(other, name)
		a, b := t.acquireInBackground(t.withTimeout(longWait), l, name), t.acquireInBackground(t.withTimeout(longWait), l, name)
		nextHolder := func() fencelock.Lock {
			var got acquireResult
			select {
			case got = <-a:
			case got = <-b:
			}
			if got.err != nil {
				t.Fatal(got.err)
			}
			return got.lock
		}
		t.checkStaysHeld(blocker, 20*time.Millisecond) // gives both time to start waiting
		t.release(blocker)
		t.releaseShortLock(nextHolder())
		lock = nextHolder()
		passed := lock.Token() != t.status(other, name).Token // the server knows only the first token of a grant
		if !passed {
			t.releaseShortLock(lock)
		}
		return passed
	})
	t.breakLock(other, name, lock.Token())
	t.waitForLoss(lock, t.backend.TTL+shortWait)
	t.checkFree(other, name)
}

// After Break, the next waiter gets the lock at once. If the former holder has not
// noticed the loss yet, Release reports it.
func releaseReportsBreak(t *tester) {
	l, other, name := t.newLocker(), t.newLocker(), t.newName()
	lock := t.acquire(l, name)
	waiter := t.newLocker()
	result := make(chan acquireResult, 1)
	go func() {
		lock, err := acquireAndCheck(waiter, name)
		result <- acquireResult{lock, err}
	}()
	t.waitUntil("Status reports a waiter, or that it cannot count them", shortWait, func() bool {
		return t.status(other, name).Waiters != 0
	})
	t.breakLock(other, name, t.status(other, name).Token)
	if err := releaseAndWait(lock); !errors.Is(err, fencelock.ErrLost) {
		t.Errorf("Release after Break: %v, want ErrLost", err)
	}
	start := time.Now()
	next := <-result
	if next.err != nil {
		t.Fatal(next.err)
	}
	if waited := t.since(start); waited > shortWait {
		t.Errorf("the waiter got the lock only %v after Break, want at most %v", waited, shortWait)
	}
	if next.lock.Token() <= lock.Token() {
		t.Errorf("the next holder got the token %d after %d, want a higher one", next.lock.Token(), lock.Token())
	}
	if err := next.lock.Err(); err != nil {
		t.Errorf("the next holder got a lock that is not held: %v", err)
	}
	t.release(next.lock)
}

func inspectorRejectsInvalidArguments(t *tester) {
	l, name := t.newLocker(), t.newName()
	breaker := t.breaker(l)
	lock := t.acquire(l, name)
	for _, token := range []fencelock.Token{0, -1} {
		if err := breaker.Break(t.withTimeout(longWait), name, token); err == nil {
			t.Errorf("Break with the token %d returned nil, want an error: tokens are positive", token)
		}
	}
	if err := breaker.Break(t.withTimeout(longWait), "", 1); err == nil {
		t.Error("Break with an empty name returned nil, want an error")
	}
	if _, err := breaker.Status(t.withTimeout(longWait), ""); err == nil {
		t.Error("Status with an empty name returned nil, want an error")
	}
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	if err := breaker.Break(ended, name, lock.Token()); !errors.Is(err, context.Canceled) {
		t.Errorf("Break with an ended context: %v, want context.Canceled", err)
	}
	if _, err := breaker.Status(ended, name); !errors.Is(err, context.Canceled) {
		t.Errorf("Status with an ended context: %v, want context.Canceled", err)
	}
	t.checkStaysHeld(lock, 0)
	t.release(lock)
}
