package locktest

import (
	"context"
	"time"

	"github.com/fencelock/fencelock"
)

// The cases of this file combine two things that other cases test alone, such as an option and an
// expiry. A server often has separate code for each combination.

// MinHold counts although somebody waits at the release, and although it is longer than the TTL.
func minHoldOutlastsTTLAndWaiters(t *tester) {
	t.requireMinHold()
	hold := 2 * t.backend.TTL
	l, other := t.newLocker(t.shortTTL()), t.newLocker()
	names := t.newNames(2)
	t.forEach(names, len(names), func(name string) error { return acquireAndRelease(other, name) }) // the first use may be slow
	start := time.Now()
	tooEarly := make(chan time.Duration, len(names))
	var locks []fencelock.Lock
	for i, waiter := range []Locker{other, l} {
		locks = append(locks, t.acquire(l, names[i], fencelock.MinHold(hold)))
		result := acquireInBackground(t.withTimeout(hold+longWait), waiter, names[i])
		go func() {
			got := <-result
			left := hold - time.Since(start)
			if got.err != nil {
				t.Errorf("Acquire of a lock that MinHold keeps: %v", got.err)
			} else {
				_ = releaseAndWait(got.lock) // its TTL may be short
			}
			tooEarly <- left
		}()
	}
	t.checkStaysHeld(locks[0], t.backend.TTL/4) // by now, both should be waiting
	for _, lock := range locks {
		t.releaseShortLock(lock)
	}
	if left := max(<-tooEarly, <-tooEarly); left > 0 {
		t.repeatIfStalled()
		t.Errorf("with MinHold(%v) and TTL(%v), a waiter got the lock %v too early", hold, t.backend.TTL, left)
	}
}

// A waiter that gives up removes only its own place in the queue.
func minHoldOutlastsCancelledWaiter(t *tester) {
	t.requireMinHold()
	const hold = 1500 * time.Millisecond
	l, waiter, other, name := t.newLocker(), t.newLocker(), t.newLocker(), t.newName()
	t.release(t.acquire(waiter, name)) // the first use may be slow
	start := time.Now()
	lock := t.acquire(l, name, fencelock.MinHold(hold))
	stopWaiting := t.enqueue(waiter, name)
	t.letWaitersArrive(other, name, 1)
	t.release(lock)
	stopWaiting()
	t.checkFree(other, name)
	if took := time.Since(start); took < hold {
		t.Errorf("after a waiter had given up, a lock with MinHold(%v) was free after %v", hold, took)
	}
}

// When the place of a dead waiter expires, the waiter behind it still has to wait for the holder.
func lockOutlastsDeadWaiter(t *tester) {
	dead, link := t.newLockerWithLink(t.shortTTL())
	l, waiter, other, name := t.newLocker(), t.newLocker(), t.newLocker(), t.newName()
	lock := t.acquire(l, name)
	stopWaiting := t.enqueue(dead, name)
	t.letWaitersArrive(other, name, 1)
	next := acquireInBackground(t.withTimeout(2*t.backend.TTL+longWait), waiter, name)
	t.letWaitersArrive(other, name, 2)
	link.Cut()
	t.checkStaysHeld(lock, t.backend.TTL*5/4)
	t.checkHeld(other, name) // a server may notice the expiry only at the next request
	select {
	case got := <-next:
		t.Fatalf("the Acquire behind a dead waiter returned %v while the lock was held", got.err)
	case <-time.After(100 * time.Millisecond):
	}
	link.Heal()
	stopWaiting()
	t.release(lock)
	got := <-next
	if got.err != nil {
		t.Fatal(got.err)
	}
	t.release(got.lock)
	t.checkBlocksNobody(dead, name)
}

// enqueue lets l wait for name until stop is called. If l has got the lock, stop releases it.
func (t *tester) enqueue(l Locker, name string) (stop func()) {
	ctx, cancel := context.WithCancel(t.withoutDeadline())
	result := acquireInBackground(ctx, l, name)
	return func() {
		cancel()
		if got := <-result; got.err == nil {
			_ = releaseAndWait(got.lock) // its TTL may be short
		}
	}
}

// letWaitersArrive waits until the server has n waiters for name. If the backend cannot count them,
// it allows them a time that is usually enough.
func (t *tester) letWaitersArrive(l Locker, name string, n int) {
	t.Helper()
	if _, ok := l.(fencelock.Inspector); ok && t.backend.Queues && t.status(l, name).Waiters >= 0 {
		t.waitForWaiters(l, name, n)
		return
	}
	<-time.After(300 * time.Millisecond)
}

func minHoldKeepsSharedLocksOut(t *tester) {
	t.requireMinHold()
	t.requireShared()
	const hold = time.Second
	l, other, name := t.newLocker(), t.newLocker(), t.newName()
	t.release(t.acquire(l, name)) // the first use may be slow
	t.release(t.share(other, name))
	start := time.Now()
	lock := t.acquire(l, name, fencelock.MinHold(hold))
	t.release(lock)
	next := t.share(other, name)
	if took := time.Since(start); took < hold {
		t.Errorf("with MinHold(%v), somebody got a shared lock after %v", hold, took)
	}
	t.checkTokens(lock, next, false)
	t.release(next)
}

// holdBackReleases releases locks behind a frozen link. The function that it returns lets the
// releases reach the server, and returns when l has nothing more to send.
func (t *tester) holdBackReleases(l Locker, link Link, locks ...fencelock.Lock) (deliver func()) {
	link.Freeze()
	returned := make(chan struct{}, len(locks))
	for _, lock := range locks {
		ctx := t.withTimeout(longWait)
		go func() {
			_ = lock.Release(ctx) // other cases check the result
			returned <- struct{}{}
		}()
	}
	return func() {
		link.Heal()
		for range locks {
			<-returned
		}
		if err := l.Close(t.withTimeout(longWait)); err != nil {
			t.Errorf("Close: %v", err)
		}
	}
}

// A release that arrives after its lock has expired leaves the next holder alone, also if one of
// the two is shared, or both.
func lateReleaseWithShared(t *tester) {
	t.requireShared()
	l, link := t.newLockerWithLink(t.shortTTL())
	other, third, names := t.newLocker(), t.newLocker(), t.newNames(3)
	former := []fencelock.Lock{t.share(l, names[0]), t.acquire(l, names[1]), t.share(l, names[2])}
	deliver := t.holdBackReleases(l, link, former...)
	next := []fencelock.Lock{t.acquire(other, names[0]), t.share(other, names[1]), t.share(other, names[2])}
	deliver()
	t.checkTokens(former[0], next[0], false)
	t.checkTokens(former[1], next[1], false)
	// next[2] may have the token of former[2], because nobody has had that lock alone in between.
	for _, lock := range next {
		t.checkHeld(third, lock.Name())
		t.release(lock)
	}
}

// The same holds if the late release has MinHold, or if MinHold keeps the next lock.
func lateReleaseWithMinHold(t *tester) {
	t.requireMinHold()
	const nextHold = 2 * time.Second
	l, link := t.newLockerWithLink(t.shortTTL())
	other, third, names := t.newLocker(), t.newLocker(), t.newNames(2)
	deliver := t.holdBackReleases(l, link,
		t.acquire(l, names[0]), t.acquire(l, names[1], fencelock.MinHold(2*t.backend.TTL)))
	next := t.acquire(other, names[1])
	start := time.Now()
	t.release(t.acquire(other, names[0], fencelock.MinHold(nextHold)))
	deliver()
	t.checkFree(third, names[0])
	if took := time.Since(start); took < nextHold {
		t.Errorf("after a late release, a lock with MinHold(%v) was free after %v", nextHold, took)
	}
	t.checkHeld(third, names[1])
	t.release(next)
}

// If the reply to a release is lost, the client may send the release again. By then the lock may
// have another holder.
func repeatedReleaseKeepsNextHolder(t *tester) {
	l, link := t.newLockerWithLink()
	other, third, name := t.newLocker(), t.newLocker(), t.newName()
	lock := t.acquire(l, name)
	link.Delay(time.Second)
	returned := make(chan error, 1)
	go func() { returned <- releaseAndWait(lock) }()
	next := t.acquire(other, name)
	link.Cut()
	link.Heal()
	if err := <-returned; err != nil { // the backend may not know what its first request has done
		_ = releaseAndWait(lock)
	}
	t.checkHeld(third, name)
	t.release(next)
}

// The server keeps a shared lock for as long as its holder believes.
func sharedLossReportedInTime(t *tester) {
	t.requireShared()
	lossScenario{disturb: Link.BlackHole, options: []fencelock.Option{fencelock.Shared()}}.check(t)
}

// A lock lasts longer than the short TTLs of the other cases. A server may limit the TTL, but then
// the backend must know that, and renew in time.
func longTTLIsHonoured(t *tester) {
	l, other, name := t.newLocker(), t.newLocker(), t.newName()
	lock := t.acquire(l, name)
	t.checkStaysHeld(lock, 6*time.Second)
	t.checkHeld(other, name)
	t.release(lock)
}

func waitersTakeTurnsAfterExpiry(t *tester) {
	l, link := t.newLockerWithLink(t.shortTTL())
	first, second, name := t.newLocker(), t.newLocker(), t.newName()
	lock := t.acquire(l, name)
	a := acquireInBackground(t.withTimeout(longWait), first, name)
	b := acquireInBackground(t.withTimeout(longWait), second, name)
	link.BlackHole()
	t.checkTakeTurns(lock, a, b)
}

// When a release lets a waiter share the lock, the exclusive waiter behind it goes on waiting.
func exclusiveWaiterWaitsForSharedOne(t *tester) {
	t.requireShared()
	l, reader, writer, name := t.newLocker(), t.newLocker(), t.newLocker(), t.newName()
	lock := t.acquire(l, name)
	shared := t.acquireInBackground(t.withTimeout(longWait), reader, name, fencelock.Shared())
	t.checkStaysHeld(lock, 300*time.Millisecond) // long enough to enter the server's queue
	exclusive := t.acquireInBackground(t.withTimeout(longWait), writer, name)
	t.checkStaysHeld(lock, 300*time.Millisecond)
	t.release(lock)
	t.checkTakeTurns(lock, shared, exclusive)
}

// checkTakeTurns checks that two waiters get the lock one after the other, in either order.
func (t *tester) checkTakeTurns(former fencelock.Lock, a, b <-chan acquireResult) {
	t.Helper()
	var first acquireResult
	other := b
	select {
	case first = <-a:
	case first = <-b:
		other = a
	}
	if first.err != nil {
		t.Fatal(first.err)
	}
	select {
	case second := <-other:
		t.Fatalf("a second waiter's Acquire returned %v while the first one had the lock", second.err)
	case <-time.After(300 * time.Millisecond):
	}
	t.release(first.lock)
	second := <-other
	if second.err != nil {
		t.Fatal(second.err)
	}
	t.checkTokens(former, first.lock, false)
	t.checkTokens(first.lock, second.lock, false)
	t.release(second.lock)
}

func sharedLocksLeaveNoGoroutines(t *tester) {
	t.requireShared()
	const locks = 20
	goroutines := t.countGoroutines()
	l, name := t.newLocker(t.shortTTL()), t.newName()
	t.releaseShortLock(t.share(l, name)) // opens the connections
	before := goroutines()
	for range locks {
		t.releaseShortLock(t.share(l, name))
	}
	t.waitUntil("the goroutines of released locks have ended", t.backend.TTL+shortWait, func() bool {
		return goroutines() < before+locks/2
	})
}
