package mem

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fencelock/fencelock"
)

// With this TTL, a Locker renews its locks every second.
const testTTL = 3 * time.Second

// renewalLimit is the longest time until the next renewal, with some reserve.
const renewalLimit = testTTL/3 + 100*time.Millisecond

// newLockers returns n Lockers on a new Server. They are closed at the end of the test.
func newLockers(t *testing.T, n int) (*Server, []*Locker) {
	t.Helper()
	s := NewServer()
	lockers := make([]*Locker, n)
	for i := range lockers {
		l, err := New(s, fencelock.TTL(testTTL), fencelock.Holder("web-3"))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			if err := l.Close(context.Background()); err != nil {
				t.Errorf("Close: %v", err)
			}
		})
		lockers[i] = l
	}
	return s, lockers
}

func acquire(t *testing.T, l fencelock.Locker, name string) fencelock.Lock {
	t.Helper()
	lock, err := l.Acquire(t.Context(), name)
	if err != nil {
		t.Fatalf("Acquire(%q): %v", name, err)
	}
	return lock
}

func release(t *testing.T, lock fencelock.Lock) {
	t.Helper()
	if err := lock.Release(context.Background()); err != nil {
		t.Errorf("Release of %q: %v", lock.Name(), err)
	}
}

// checkLostWithin checks that the holder is notified of the loss after at least min and
// at most max.
func checkLostWithin(t *testing.T, lock fencelock.Lock, min, max time.Duration) {
	t.Helper()
	start := time.Now()
	select {
	case <-lock.Lost():
		if waited := time.Since(start); waited < min {
			t.Errorf("the loss was reported after %v, want at least %v", waited, min)
		}
	case <-time.After(max):
		t.Fatalf("the loss was not reported within %v", max)
	}
}

func checkReason(t *testing.T, err error, want fencelock.Reason) {
	t.Helper()
	var lost *fencelock.LostError
	if !errors.As(err, &lost) || lost.Reason != want {
		t.Errorf("got the error %v, want a *LostError with the reason %q", err, want)
	}
}

func checkHigher(t *testing.T, next, last fencelock.Token) {
	t.Helper()
	if next <= last {
		t.Errorf("the next holder got the token %d after %d, want a higher one", next, last)
	}
}

func TestExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, l := newLockers(t, 2)
		lock := acquire(t, l[0], "n")
		s.Expire("n")
		s.Expire("never locked")
		next := acquire(t, l[1], "n")
		checkLostWithin(t, lock, 0, renewalLimit)
		checkReason(t, lock.Err(), fencelock.Taken)
		checkHigher(t, next.Token(), lock.Token())
		release(t, next)
	})
}

func TestSteal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, l := newLockers(t, 1)
		lock := acquire(t, l[0], "n")
		stolen := s.Steal("n", time.Minute)
		checkHigher(t, stolen, lock.Token())
		checkLostWithin(t, lock, 0, renewalLimit)
		checkReason(t, lock.Release(t.Context()), fencelock.Taken)
		start := time.Now()
		next := acquire(t, l[0], "n")
		if waited := time.Since(start); waited < 58*time.Second || waited > time.Minute {
			t.Errorf("the lock was stolen for a minute, but Acquire got it after %v", waited)
		}
		checkHigher(t, next.Token(), stolen)
		release(t, next)
	})
}

func TestForget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, l := newLockers(t, 2)
		lock := acquire(t, l[0], "n")
		time.Sleep(time.Microsecond) // a token is a time in microseconds
		s.Forget("n")
		next := acquire(t, l[1], "n")
		checkHigher(t, next.Token(), lock.Token())
		release(t, next)
		checkLostWithin(t, lock, 0, renewalLimit)
		checkReason(t, lock.Err(), fencelock.Deleted)
	})
}

func TestPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const timeout = 100 * time.Millisecond
		s, l := newLockers(t, 2)
		lock := acquire(t, l[0], "held")
		s.Pause()
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		defer cancel()
		start := time.Now()
		if _, err := l[1].Acquire(ctx, "free"); !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, fencelock.ErrHeld) {
			t.Errorf("Acquire while the server is paused: %v, want only DeadlineExceeded", err)
		}
		if took := time.Since(start); took < timeout || took > timeout+100*time.Millisecond {
			t.Errorf("Acquire returned after %v, want within 100 ms after its context ended at %v", took, timeout)
		}
		checkLostWithin(t, lock, testTTL-2*timeout, testTTL)
		time.Sleep(time.Second)
		s.Resume()
		release(t, acquire(t, l[1], "held"))
		release(t, acquire(t, l[0], "free")) // free, because the cancelled Acquire was undone
		if held := s.Held(); len(held) != 0 {
			t.Errorf("Held() = %q after all locks were released", held)
		}
	})
}

func TestFail(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, l := newLockers(t, 1)
		denied := errors.New("permission denied")
		s.Fail(denied)
		_, acquireErr := l[0].Acquire(t.Context(), "n")
		_, tryAcquireErr := l[0].TryAcquire(t.Context(), "n")
		for _, err := range []error{acquireErr, tryAcquireErr} {
			if !errors.Is(err, denied) || errors.Is(err, fencelock.ErrHeld) {
				t.Errorf("acquiring a lock after Fail: %v, want the error given to Fail", err)
			}
		}
		s.Fail(nil)
		release(t, acquire(t, l[0], "n"))
	})
}

func TestStepClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, l := newLockers(t, 2)
		first := acquire(t, l[0], "n")
		next := make(chan fencelock.Lock)
		go func() { next <- acquire(t, l[1], "n") }()
		synctest.Wait()
		s.StepClock(5 * time.Second)
		second := <-next
		if err := first.Err(); err != nil {
			t.Errorf("the first holder has noticed the loss (%v), so this test does not show two holders", err)
		}
		f := NewFence()
		if err := f.Admit(t.Context(), "data", second.Token()); err != nil {
			t.Errorf("the fence refuses the second holder: %v", err)
		}
		if err := f.Admit(t.Context(), "data", first.Token()); !errors.Is(err, fencelock.ErrStale) {
			t.Errorf("Admit for the first holder: %v, want ErrStale", err)
		}
		release(t, second)
		s.StepClock(-time.Hour)
		third := acquire(t, l[1], "n")
		checkHigher(t, third.Token(), second.Token())
		release(t, third)
	})
}

func TestDropReply(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, l := newLockers(t, 2)
		l[0].Link().DropReply()
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		result := make(chan error)
		go func() {
			_, err := l[0].Acquire(ctx, "n")
			result <- err
		}()
		synctest.Wait()
		if held := s.Held(); !slices.Equal(held, []string{"n"}) {
			t.Errorf("Held() = %q after the reply was dropped, want the name %q: the server has granted the lock", held, "n")
		}
		if err := <-result; !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Acquire without a reply: %v, want DeadlineExceeded", err)
		}
		synctest.Wait()
		if held := s.Held(); len(held) != 0 {
			t.Errorf("Held() = %q after Acquire failed, want nothing: the attempt must be undone", held)
		}
		release(t, acquire(t, l[0], "n"))
	})
}

func TestNewRejectsInvalidArguments(t *testing.T) {
	if _, err := New(nil); err == nil {
		t.Error("New accepted a nil Server")
	}
	if _, err := New(NewServer(), fencelock.TTL(time.Millisecond)); err == nil {
		t.Error("New accepted a TTL of 1 ms")
	}
	if _, err := New(NewServer(), nil); err == nil {
		t.Error("New accepted a nil Option")
	}
}
