package locktest

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/fencelock/fencelock"
)

func lockDescribesItself(t *tester) {
	l, name := t.newLocker(), t.newName()
	lock := t.acquire(l, name)
	if lock.Name() != name {
		t.Errorf("Name() = %q, want %q", lock.Name(), name)
	}
	if err := lock.Err(); err != nil {
		t.Errorf("Err() while the lock is held = %v, want nil", err)
	}
	token := lock.Token()
	t.release(lock)
	var lost *fencelock.LostError
	if err := lock.Err(); !errors.As(err, &lost) || lost.Reason != fencelock.Released {
		t.Errorf("Err() after Release = %v, want a *LostError with the reason Released", err)
	}
	select {
	case <-lock.Lost():
		t.Error("Release closed the channel Lost(); only a loss may close it")
	default:
	}
	if valid := lock.Valid(); valid != 0 {
		t.Errorf("Valid() after Release = %v, want 0", valid)
	}
	if lock.Token() != token {
		t.Errorf("Release changed Token() from %d to %d", token, lock.Token())
	}
	t.checkFree(t.newLocker(), name)
}

// TryAcquire returns a *HeldError, no matter whether the holder is in the same
// process or in another one.
func tryAcquireReturnsErrHeld(t *tester) {
	l, other, name := t.newLocker(), t.newLocker(), t.newName()
	lock := t.acquire(l, name)
	for caller, locker := range map[string]Locker{"another process": other, "the holder's process": l} {
		_, err := locker.TryAcquire(t.withTimeout(longWait), name)
		var held *fencelock.HeldError
		if !errors.As(err, &held) || !errors.Is(err, fencelock.ErrHeld) {
			t.Fatalf("TryAcquire from %s: %v, want a *HeldError", caller, err)
		}
		if held.Name != name || held.For < 0 || held.For > 2*longTTL || held.Cause != nil {
			t.Errorf("TryAcquire from %s: %+v, want the name %q, a time of at most the TTL, and no cause", caller, *held, name)
		}
	}
	if err := lock.Err(); err != nil {
		t.Errorf("TryAcquire by others ended the holder's lock: %v", err)
	}
	t.release(lock)
	for _, locker := range []Locker{l, other} {
		lock, err := locker.TryAcquire(t.withTimeout(longWait), name)
		if err != nil {
			t.Fatalf("TryAcquire of a free lock: %v", err)
		}
		t.release(lock)
	}
}

// TryAcquire accepts the option Wait, so that one list of options serves both calls. It does not wait.
func tryAcquireIgnoresWait(t *tester) {
	l, other, name := t.newLocker(), t.newLocker(), t.newName()
	wait := fencelock.Wait(time.Hour)
	lock, err := l.TryAcquire(t.withTimeout(longWait), name, wait)
	if err != nil {
		t.Fatalf("TryAcquire with Wait, of a free lock: %v", err)
	}
	ctx := t.withTimeout(longWait)
	if _, err = other.TryAcquire(ctx, name, wait); !errors.Is(err, fencelock.ErrHeld) || ctx.Err() != nil {
		t.Errorf("TryAcquire with Wait, of a lock that is held: %v, want ErrHeld at once", err)
	}
	t.release(lock)
}

// A process that waits for a lock gets it when the holder releases it, and not before.
func waiterGetsReleasedLock(t *tester) {
	l, other, name := t.newLocker(), t.newLocker(), t.newName()
	lock := t.acquire(l, name)
	for _, waiter := range []Locker{other, l} {
		t.checkHeld(waiter, name) // also connects to the server
		result := t.acquireInBackground(t.withTimeout(longWait), waiter, name)
		select {
		case got := <-result:
			t.Fatalf("Acquire returned with the error %v although somebody else holds the lock", got.err)
		case <-time.After(300 * time.Millisecond): // long enough to enter the server's queue
		}
		t.release(lock)
		got := <-result
		if got.err != nil {
			t.Fatalf("Acquire of a lock that its holder has released: %v", got.err)
		}
		t.checkTokens(lock, got.lock, false)
		lock = got.lock
	}
	t.release(lock)
}

// The option Wait ends a wait with ErrHeld. If the context ends the wait, the error
// also matches the error of the context.
func waitOptionLimitsWaiting(t *tester) {
	limit := max(t.backend.TTL, shortWait) // long enough for a busy server to say that the lock is held
	l, other, name := t.newLocker(), t.newLocker(), t.newName()
	withWait := t.newLocker(fencelock.Wait(limit))
	lock := t.acquire(l, name)
	for _, locker := range []Locker{other, withWait} {
		t.checkHeld(locker, name) // also connects to the server, so that this takes no time below
	}
	ctx := t.withTimeout(longWait)
	short, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	var running sync.WaitGroup
	for what, acquire := range map[string]func() (fencelock.Lock, error){
		"Acquire with Wait":    func() (fencelock.Lock, error) { return other.Acquire(ctx, name, fencelock.Wait(limit)) },
		"Acquire with Wait(0)": func() (fencelock.Lock, error) { return t.newLocker().Acquire(ctx, name, fencelock.Wait(0)) },
		"Acquire with Wait in the holder's process": func() (fencelock.Lock, error) {
			return l.Acquire(ctx, name, fencelock.Wait(limit))
		},
		"Acquire of a Locker with Wait": func() (fencelock.Lock, error) { return withWait.Acquire(ctx, name) },
		"Acquire with another option, of a Locker with Wait": func() (fencelock.Lock, error) {
			return withWait.Acquire(ctx, name, fencelock.Passes(0))
		},
	} {
		running.Go(func() {
			_, err := acquire()
			if !errors.Is(err, fencelock.ErrHeld) || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) {
				t.Errorf("%s: %v, want ErrHeld and no error of the context", what, err)
			}
		})
	}
	_, err := other.Acquire(short, name)
	if !errors.Is(err, fencelock.ErrHeld) || !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("Acquire whose context ended while it was waiting: %v, want ErrHeld and DeadlineExceeded", err)
	}
	running.Wait()
	t.release(lock)
	t.checkFree(l, name)
}

func endedContextAcquiresNothing(t *tester) {
	l, name := t.newLocker(), t.newName()
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	for what, acquire := range map[string]acquireFunc{"Acquire": l.Acquire, "TryAcquire": l.TryAcquire} {
		lock, err := acquire(ended, name)
		if err == nil || lock != nil || !errors.Is(err, context.Canceled) || errors.Is(err, fencelock.ErrHeld) {
			t.Errorf("%s with an ended context returned %v, %v; want no lock and context.Canceled", what, lock, err)
		}
	}
	t.checkFree(t.newLocker(), name)
}

// Different names are different locks, however similar they are (etcd#6278).
func namesAreIndependent(t *tester) {
	l, other := t.newLocker(), t.newLocker()
	base := t.newName()
	suffixes := []string{
		"a", "ab", "a/b", "a//b", "a/", "/a", " a", "a ", "A", "ä", "a\u0308", "😀", `'a"`, "100%", "%61", "a\x00", "a\x00b",
		"{a}", "a{b}c", "{}a", "}a{", "{{a}}", "a:b", "a*", "a?", "[a]", "\\a", "a\nb", "\xff\xfe", ".", "..", "a/../b", "a;b", "$a", "-a",
		strings.Repeat("n", 5000), strings.Repeat("n", 4999) + "m",
	}
	var locks []fencelock.Lock
	for _, suffix := range suffixes {
		lock, err := l.TryAcquire(t.withTimeout(longWait), base+suffix)
		if err != nil {
			t.Fatalf("TryAcquire of a name that ends in %.60q, while only other names are locked: %v", suffix, err)
		}
		locks = append(locks, lock)
	}
	for _, lock := range locks {
		t.checkHeld(other, lock.Name())
	}
	for _, lock := range locks {
		t.release(lock)
	}
}

func prefixesAreIndependent(t *tester) {
	name := t.newName()
	l, same, other := t.newLocker(fencelock.Prefix("p1/")), t.newLocker(fencelock.Prefix("p1/")), t.newLocker(fencelock.Prefix("p2/"))
	lock := t.acquire(l, name)
	t.checkHeld(same, name)
	second, err := other.TryAcquire(t.withTimeout(longWait), name)
	if err != nil {
		t.Fatalf("TryAcquire of a name that is locked with another prefix only: %v", err)
	}
	t.release(second)
	t.release(lock)
}

// Goroutines of one process get the lock in the order in which they asked for it. A
// few may change places, because a goroutine can start late.
func goroutinesAreServedInOrder(t *tester) {
	const waiters = 100
	l, name := t.newLocker(), t.newName()
	lock := t.acquire(l, name)
	var order []int
	var mu sync.Mutex // protects order, in case the lock under test does not
	var running sync.WaitGroup
	for i := range waiters {
		running.Go(func() {
			lock, err := acquireAndCheck(l, name)
			if err != nil {
				t.Error(err)
				return
			}
			mu.Lock()
			order = append(order, i)
			mu.Unlock()
			t.release(lock)
		})
		<-time.After(time.Millisecond)
	}
	t.release(lock)
	running.Wait()
	swapped := 0 // pairs in the wrong order; a random order has a quarter of waiters²
	for i, a := range order {
		for _, b := range order[i:] {
			if b < a {
				swapped++
			}
		}
	}
	if len(order) != waiters || swapped > waiters*waiters/40 {
		if stalled := t.stalls.between(t.began, time.Now()); stalled > 0 {
			t.repeat("this process was stalled for %v, so the goroutines may have asked in another order", stalled)
		}
		t.Errorf("%d goroutines asked for the lock one after the other, but got it in the order %v", waiters, order)
	}
}

// Invalid arguments are refused without asking the server. The case drops all
// messages to the server, so a request would get no answer until the context ends.
func invalidArgumentsAreNotSent(t *tester) {
	l := t.newLocker()
	if t.backend.Via != nil {
		var link Link
		l, link = t.newLockerWithLink()
		t.release(t.acquire(l, t.newName()))
		link.BlackHole()
		defer link.Heal()
	}
	ctx := t.withTimeout(longWait)
	type arguments struct {
		name   string
		option fencelock.Option
	}
	invalid := map[string]arguments{
		"an empty name":                    {"", fencelock.Passes(1)},
		"a name of 8 KiB + 1":              {strings.Repeat("x", 8<<10+1), fencelock.Passes(1)},
		"a name of 1 MiB":                  {strings.Repeat("x", 1<<20), fencelock.Passes(1)},
		"a Prefix of 1 MiB":                {"x", fencelock.Prefix(strings.Repeat("x", 1<<20))},
		"a TTL of 9 ms":                    {"x", fencelock.TTL(9 * time.Millisecond)},
		"a negative TTL":                   {"x", fencelock.TTL(-time.Second)},
		"a negative Wait":                  {"x", fencelock.Wait(-1)},
		"a negative Backoff":               {"x", fencelock.Backoff(-1, time.Second)},
		"a Backoff with max < min":         {"x", fencelock.Backoff(time.Second, time.Millisecond)},
		"a negative MinToken":              {"x", fencelock.MinToken(-1)},
		"negative Passes":                  {"x", fencelock.Passes(-1)},
		"the option Prefix, only for New":  {"x", fencelock.Prefix("other/")},
		"the option Observe, only for New": {"x", fencelock.Observe(func(context.Context, fencelock.Event) {})},
	}
	if t.has(MinHold) {
		invalid["a negative MinHold"] = arguments{"x", fencelock.MinHold(-time.Second)}
		invalid["a MinHold of 60 ns"] = arguments{"x", fencelock.MinHold(60)}
	}
	if t.has(Holder) {
		invalid["the option Holder, only for New"] = arguments{"x", fencelock.Holder("web-3")}
	}
	for what, args := range invalid {
		for _, acquire := range []acquireFunc{l.Acquire, l.TryAcquire} {
			lock, err := acquire(ctx, args.name, args.option)
			switch {
			case err == nil || lock != nil:
				t.Fatalf("%s was accepted, want an error", what)
			case ctx.Err() != nil:
				t.Fatalf("%s was sent to the server, want an error before that: %v", what, err)
			case errors.Is(err, fencelock.ErrHeld), errors.Is(err, fencelock.ErrLost), errors.Is(err, context.DeadlineExceeded):
				t.Errorf("%s: %v, want an error that only says what is invalid", what, err)
			case len(err.Error()) > 1000:
				t.Errorf("%s: the error has %d bytes, want a short one", what, len(err.Error()))
			}
		}
	}
}

// If the server cannot be reached or does not work, the error must not match ErrHeld
// or any other condition. Otherwise callers would wait for a holder that does not
// exist (redsync#164, redislock#79).
func serverErrorsAreNotErrHeld(t *tester) {
	check := func(what, name string, err error) {
		t.Helper()
		switch {
		case err == nil:
			t.Errorf("%s: got the lock, want an error", what)
		case errors.Is(err, fencelock.ErrHeld), errors.Is(err, fencelock.ErrLost), errors.Is(err, fencelock.ErrStale), errors.Is(err, fencelock.ErrClosed):
			t.Errorf("%s: %v; the error must not match ErrHeld, ErrLost, ErrStale or ErrClosed", what, err)
		case !strings.Contains(err.Error(), fmt.Sprintf("%q", name)):
			t.Errorf("%s: %v; the error must contain the name %q", what, err, name)
		}
	}
	acquireFrom := func(server string, l Locker) {
		t.Helper()
		name := t.newName()
		_, err := l.TryAcquire(t.withTimeout(time.Second), name)
		check("TryAcquire from "+server, name, err)
		_, err = l.Acquire(t.withTimeout(time.Second), name)
		check("Acquire from "+server, name, err)
	}
	tested := false
	if t.backend.Refused != nil {
		acquireFrom("an address without a server", t.closeAtEnd(t.backend.Refused(t, t.shortTTL())))
		tested = true
	}
	if t.backend.Broken != nil {
		acquireFrom("a server that returns errors", t.closeAtEnd(t.backend.Broken(t, t.shortTTL())))
		tested = true
	}
	if t.backend.Via != nil {
		l, link := t.newLockerWithLink(t.shortTTL())
		link.BlackHole()
		acquireFrom("a server that does not answer", l)
		tested = true
	}
	if !tested {
		t.Skip("NOT TESTED: set Backend.Refused, Broken or Via to run this case")
	}
}
