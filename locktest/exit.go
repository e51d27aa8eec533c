package locktest

import (
	"context"
	"errors"
	"time"

	"github.com/fencelock/fencelock/internal/option"
)

// A process may exit as soon as its cancelled Acquire has returned. If it is still in the queue
// then, the lock goes to a dead process, and nobody else gets it for a TTL.
//
// The engine waits only briefly for its clean-up, and a busy server may need longer. So a call that
// has waited proves nothing, but one that has returned at once must block nobody.
func waiterThatExitsLeavesQueue(t *tester) {
	const atOnce = 30 * time.Millisecond
	holder := t.newLocker()
	l, link := t.newLockerWithLink()
	for range 3 {
		name := t.newName()
		lock := t.acquire(holder, name)
		if _, ofEngine := lock.(option.Configured); !ofEngine {
			t.Skip("NOT TESTED: only the backends of this module wait for their clean-up")
		}
		t.requireWaiterCount(holder, name)
		ctx, cancel := context.WithCancel(t.withTimeout(longWait))
		returned := t.acquireInBackground(ctx, l, name)
		t.waitForWaiters(holder, name, 1)
		cancelled := time.Now()
		cancel()
		err := (<-returned).err
		if time.Since(cancelled) < atOnce {
			link.Freeze() // to the server, the process is gone
		}
		if !errors.Is(err, context.Canceled) {
			t.Errorf("a cancelled Acquire returned %v, want context.Canceled", err)
		}
		t.release(lock)
		err = acquireAndRelease(holder, name)
		link.Heal()
		if err != nil {
			t.Fatalf("a cancelled Acquire has returned before it had left the queue: %v", err)
		}
	}
}
