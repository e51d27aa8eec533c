package mem

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
)

func TestStatus(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, l := newLockers(t, 2)
		checkStatus := func(want fencelock.Status) {
			t.Helper()
			got, err := l[1].Status(t.Context(), "n")
			if err != nil || got != want {
				t.Errorf("Status returned %+v, %v, want %+v", got, err, want)
			}
		}
		checkStatus(fencelock.Status{})
		lock := acquire(t, l[0], "n")
		next := make(chan fencelock.Lock)
		go func() { next <- acquire(t, l[1], "n") }()
		synctest.Wait()
		since := time.UnixMicro(int64(lock.Token()))
		checkStatus(fencelock.Status{Held: true, Holder: "web-3", Token: lock.Token(), Since: since, For: testTTL, Waiters: 1})
		release(t, lock)
		last := <-next
		release(t, last)
		checkStatus(fencelock.Status{Token: last.Token()})
	})
}

func TestWaitersAreServedInOrder(t *testing.T) {
	for what, processes := range map[string]int{"processes": 5, "goroutines": 1} {
		t.Run(what, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				_, l := newLockers(t, processes+1)
				lock := acquire(t, l[processes], "n")
				order := make(chan int, 5)
				for i := range 5 {
					go func() {
						lock := acquire(t, l[i%processes], "n")
						order <- i
						release(t, lock)
					}()
					synctest.Wait()
				}
				release(t, lock)
				for want := range 5 {
					if got := <-order; got != want {
						t.Errorf("waiter %d got the lock when it was the turn of waiter %d", got, want)
					}
				}
				synctest.Wait() // the last waiter has to release the lock before the clean-up closes its Locker
			})
		})
	}
}

// The first waiter in the queue is dead. The lock must go to the next one at once
// (redisson#1104).
func TestDeadWaiterDoesNotBlockQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, l := newLockers(t, 3)
		holder, dead, alive := l[0], l[1], l[2]
		lock := acquire(t, holder, "n")
		ctx, cancel := context.WithCancel(t.Context())
		go func() {
			if _, err := dead.Acquire(ctx, "n"); err == nil {
				t.Error("the dead waiter got the lock")
			}
		}()
		synctest.Wait()
		next := make(chan fencelock.Lock, 1)
		go func() { next <- acquire(t, alive, "n") }()
		synctest.Wait()
		dead.Link().BlackHole()
		defer dead.Link().Heal()
		defer cancel()
		time.Sleep(testTTL + time.Second) // a waiter that is silent for a TTL counts as dead
		release(t, lock)
		synctest.Wait()
		select {
		case lock := <-next:
			release(t, lock)
		default:
			t.Error("the second waiter did not get the lock at once")
		}
	})
}

func TestNextTokens(t *testing.T) {
	const now = 1_000_000
	for _, c := range []struct {
		what             string
		highest, minimum fencelock.Token
		n                int
		first, last      fencelock.Token
	}{
		{"first grant: a single token", 0, 0, 10, now, now},
		{"first grant, with MinToken", 0, now + 5, 10, now + 6, now + 6},
		{"last grant long ago: a full block", 1, 0, 10, now - 9, now},
		{"last grant 4 µs ago: 4 tokens", now - 4, 0, 10, now - 3, now},
		{"tokens ahead of the clock: a single token", now + 7, 0, 10, now + 8, now + 8},
		{"MinToken just before now: a shorter block", 1, now - 3, 10, now - 2, now},
		{"no block requested: a single token", 1, 0, 0, now, now},
		{"MinToken a day ahead", now, now + lease.MaxAhead, 10, now + lease.MaxAhead + 1, now + lease.MaxAhead + 1},
	} {
		first, last, err := nextTokens(c.highest, time.UnixMicro(now), c.minimum, c.n)
		if err != nil || first != c.first || last != c.last {
			t.Errorf("%s: got the tokens %d to %d, and the error %v; want %d to %d", c.what, first, last, err, c.first, c.last)
		}
	}
	if _, _, err := nextTokens(now, time.UnixMicro(now), now+lease.MaxAhead+1, 1); err == nil {
		t.Error("a MinToken of more than a day ahead was accepted")
	}
}
