package locktest

import (
	"context"
	"errors"
	"time"
)

// A process may exit as soon as its cancelled Acquire has returned. If it is still in the queue
// then, the lock goes to a dead process, and nobody else gets it for a TTL.
//
// The engine waits only briefly for its clean-up, and a busy server may need longer. So a call that
// has waited proves nothing, but one that has returned at once must have left the queue.
func waiterThatExitsLeavesQueue(t *tester) {
	const atOnce = 30 * time.Millisecond
	holder := t.newLocker()
	l, link := t.newLockerWithLink()
	for range 3 {
		name := t.newName()
		lock := t.acquire(holder, name)
		t.requireWaiterCount(holder, name)
		ctx, cancel := context.WithCancel(t.withTimeout(longWait))
		returned := t.acquireInBackground(ctx, l, name)
		t.waitForWaiters(holder, name, 1)
		cancelled := time.Now()
		cancel()
		err := (<-returned).err
		took := time.Since(cancelled)
		link.Freeze() // to the server, the process is gone
		waiters := t.status(holder, name).Waiters
		link.Heal()
		if !errors.Is(err, context.Canceled) {
			t.Fatalf("a cancelled Acquire returned %v, want context.Canceled", err)
		}
		if took < atOnce && waiters != 0 {
			t.Errorf("a cancelled Acquire returned after %v, before it had left the queue", took)
		}
		t.release(lock)
		t.checkFree(holder, name)
	}
}
