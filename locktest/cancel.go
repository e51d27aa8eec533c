package locktest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/fencelock/fencelock"
)

// acquireFunc is the type of Acquire and TryAcquire.
type acquireFunc = func(context.Context, string, ...fencelock.Option) (fencelock.Lock, error)

// If Acquire is cancelled while the server's reply is on its way, the server has
// granted a lock that nobody will release. The backend must undo this at once, not
// leave it to the TTL (open-match#1576).
func cancelledAcquireFreesTheLockAtOnce(t *tester) {
	const timeout = 50 * time.Millisecond
	l, link := t.newLockerWithLink()
	other := t.newLocker()
	t.release(t.acquire(l, t.newName())) // connects to the server
	link.Delay(6 * timeout)
	for _, acquire := range []acquireFunc{l.Acquire, l.TryAcquire} {
		t.forEach(t.newNamesUpTo(20), 20, func(name string) error {
			ctx, cancel := context.WithTimeout(context.Background(), timeout)
			defer cancel()
			start := time.Now()
			lock, err := acquire(ctx, name)
			switch took := t.since(start); {
			case err == nil && time.Since(start)-took > timeout: // stalled until the reply was there
				return releaseAndWait(lock)
			case err == nil:
				_ = lock.Release(context.Background())
				return errors.New("got a lock before its delayed reply can have arrived; does Link.Delay work?")
			case !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, fencelock.ErrHeld):
				return fmt.Errorf("the context ended before the reply arrived: %w, want only the error of the context", err)
			case took > timeout+time.Second:
				return fmt.Errorf("returned after %v, although the context ended after %v", took, timeout)
			}
			return acquireAndRelease(other, name)
		})
	}
}

// The request that undoes a cancelled attempt may reach the server before the
// attempt itself. The attempt must not take the lock afterwards.
func cancelledAttemptCannotComeBack(t *tester) {
	l, link := t.newLockerWithLink()
	other := t.newLocker()
	t.forEach(t.newNamesUpTo(5), 5, func(name string) error { return acquireAndRelease(l, name) }) // connects to the server
	link.Jitter(20 * time.Millisecond)
	t.forEach(t.newNamesUpTo(50), 50, func(name string) error {
		for range t.rounds(20) {
			ctx, cancel := context.WithTimeout(context.Background(), rand.N(30*time.Millisecond))
			lock, err := l.Acquire(ctx, name)
			cancel()
			switch {
			case err == nil:
				err := lock.Release(context.Background())
				if err != nil && !errors.Is(err, fencelock.ErrLost) { // a busy server may answer too late
					err = lock.Release(context.Background()) // waits for the result
				}
				if err != nil {
					return err
				}
			case !errors.Is(err, context.DeadlineExceeded):
				return err
			}
			if err := acquireAndRelease(other, name); err != nil {
				return err
			}
		}
		return nil
	})
}

// If Acquire is cancelled just when the lock is granted, there are two correct
// results: a lock that is really held, or an error and a free lock (etcd#10111).
func cancelAtTheMomentOfGrant(t *tester) {
	holder, waiter, third := t.newLocker(), t.newLocker(), t.newLocker()
	round := func(name string, waiter Locker) error {
		lock, err := acquireAndCheck(holder, name)
		if err != nil {
			return err
		}
		ctx, cancel := context.WithCancel(context.Background())
		defer cancel()
		result := acquireInBackground(ctx, waiter, name)
		// The release and the cancellation come at random times, so that over many
		// rounds they meet in every possible order.
		time.AfterFunc(rand.N(2*time.Millisecond), cancel)
		<-time.After(rand.N(2 * time.Millisecond))
		if err := releaseAndWait(lock); err != nil {
			return err
		}
		res := <-result
		if res.err != nil {
			if !errors.Is(res.err, context.Canceled) {
				return fmt.Errorf("a cancelled Acquire returned %w, want context.Canceled", res.err)
			}
			return acquireAndRelease(third, name)
		}
		if err := res.lock.Err(); err != nil {
			return fmt.Errorf("a lock that Acquire returned is not held: %w", err)
		}
		if _, err := third.TryAcquire(context.Background(), name); !errors.Is(err, fencelock.ErrHeld) {
			return fmt.Errorf("a lock is held, but TryAcquire by somebody else returned %v, want ErrHeld", err)
		}
		return releaseAndWait(res.lock)
	}
	t.forEach(t.newNamesUpTo(50), 50, func(name string) error {
		for i := range t.rounds(20) {
			if err := round(name, []Locker{waiter, holder}[i%2]); err != nil {
				return err
			}
		}
		return nil
	})
}

type acquireResult struct {
	lock fencelock.Lock
	err  error
}

// acquireInBackground calls Acquire in another goroutine, which sends the result.
func acquireInBackground(ctx context.Context, l Locker, name string) <-chan acquireResult {
	result := make(chan acquireResult, 1)
	go func() {
		lock, err := l.Acquire(ctx, name)
		result <- acquireResult{lock, err}
	}()
	return result
}

// Acquire returns when its context ends, even if the server does not answer
// (etcd#18082, redisson#2790).
func acquireReturnsInTimeAfterBlackHole(t *tester) {
	l, link := t.newLockerWithLink()
	other := t.newLocker()
	held, free := t.newNamesUpTo(10), t.newNamesUpTo(10)
	t.release(t.acquire(l, t.newName())) // connects to the server
	locks := t.acquireAll(other, held)
	t.forEach(append(held, free...), 20, func(name string) error {
		for _, acquire := range []acquireFunc{l.Acquire, l.TryAcquire} {
			link.BlackHole()
			if err := t.checkReturnsInTime(acquire, name); err != nil {
				return err
			}
		}
		return nil
	})
	for _, lock := range locks {
		t.release(lock)
	}
	link.Heal()
	for _, name := range append(held, free...) {
		t.checkFree(other, name)
	}
}

// checkReturnsInTime checks that acquire returns an error soon after its context has
// ended. The server must be unreachable.
func (t *tester) checkReturnsInTime(acquire acquireFunc, name string) error {
	const timeout = 300 * time.Millisecond
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	start := time.Now()
	_, err := acquire(ctx, name)
	switch took := t.since(start); {
	case err == nil:
		return fmt.Errorf("got the lock on %q from a server that cannot be reached", name)
	case took > timeout+time.Second:
		return fmt.Errorf("returned after %v, although the context ended after %v: %w", took, timeout, err)
	case errors.Is(err, fencelock.ErrHeld):
		return fmt.Errorf("the error says that somebody else holds the lock, but the server never answered: %w", err)
	}
	return nil
}

// Acquire also returns in time if the server stops answering while Acquire waits in
// the server's queue.
func queuedAcquireReturnsInTime(t *tester) {
	const timeout = 600 * time.Millisecond
	l, link := t.newLockerWithLink()
	other, names := t.newLocker(), t.newNamesUpTo(20)
	locks := t.acquireAll(other, names)
	silent := make(chan struct{})
	time.AfterFunc(timeout/2, func() {
		link.BlackHole()
		close(silent)
	})
	t.forEach(names, len(names), func(name string) error {
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		defer cancel()
		start := time.Now()
		_, err := l.Acquire(ctx, name)
		if took := t.since(start); took > timeout+time.Second || !errors.Is(err, context.DeadlineExceeded) {
			return fmt.Errorf("returned after %v with %w; want DeadlineExceeded after %v", took, err, timeout)
		}
		return nil
	})
	<-silent // after a stall, the timers fire in any order
	link.Heal()
	for _, lock := range locks {
		t.release(lock)
	}
	for _, name := range names { // the waiters must have left the queue
		t.checkFree(other, name)
	}
}

func acquireReturnsInTimeWithoutServer(t *tester) {
	if t.backend.Refused == nil {
		t.Skip("NOT TESTED: set Backend.Refused to run this case")
	}
	l := t.closeAtEnd(t.backend.Refused(t, t.shortTTL()))
	for _, acquire := range []acquireFunc{l.Acquire, l.TryAcquire} {
		t.forEach(t.newNamesUpTo(20), 20, func(name string) error { return t.checkReturnsInTime(acquire, name) })
	}
}

// A grant may arrive when its TTL has already passed. Acquire must not return such a
// lock (node-redlock#169).
func acquireNeverReturnsExpiredLock(t *tester) {
	l, link := t.newLockerWithLink(t.shortTTL())
	other, third, names := t.newLocker(), t.newLocker(), t.newNamesUpTo(20)
	locks := t.acquireAll(other, names)
	results := make(map[string]chan acquireResult)
	for _, name := range names {
		result := make(chan acquireResult, 1)
		results[name] = result
		go func() {
			lock, err := acquireWithin(5*longWait, l, name) // the limit that counts begins at Heal
			result <- acquireResult{lock, err}
		}()
	}
	<-time.After(t.backend.TTL / 2) // by now, all should be waiting in the server's queue
	link.Freeze()                   // holds back the grants
	for _, lock := range locks {
		t.release(lock)
	}
	later := t.acquireAll(third, names) // succeeds when the grants have expired
	for _, lock := range later {
		t.release(lock)
	}
	link.Heal()
	healed := t.withTimeout(longWait)
	for _, name := range names {
		var res acquireResult
		select {
		case res = <-results[name]:
		case <-healed.Done():
			t.Fatalf("Acquire(%.60q) still waits for a free lock %v after the link has healed", name, longWait)
		}
		if res.err != nil {
			// Other errors are correct: the client may report that it could not reach the server.
			// That includes DeadlineExceeded, because it may have a timeout of its own.
			if errors.Is(res.err, fencelock.ErrHeld) {
				t.Errorf("the lock is free and the link is healed, but Acquire returned %v", res.err)
			}
			continue
		}
		if res.lock.Token() <= later[name].Token() {
			t.Errorf("Acquire returned an expired lock: its token is %d, but a later holder already had %d", res.lock.Token(), later[name].Token())
		}
		// With the short TTL, a release may give up on a busy server. The lock has expired by then.
		if err := releaseAndWait(res.lock); err != nil && !errors.Is(err, fencelock.ErrLost) && !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Release: %v", err)
		}
	}
	t.checkBlocksNobody(l, names...)
}
