package locktest

import (
	"context"
	"errors"
	"runtime"
	"time"

	"github.com/fencelock/fencelock"
)

// WithLock releases the lock even if fn returns an error, panics or ends its
// goroutine.
func withLockAlwaysReleases(t *tester) {
	l, other, name := t.newLocker(), t.newLocker(), t.newName()
	errFn := errors.New("error of fn")
	type key struct{}
	ctx := context.WithValue(t.withTimeout(longWait), key{}, "value")
	var fnCtx context.Context
	for _, want := range []error{nil, errFn} {
		err := fencelock.WithLock(ctx, l, name, func(ctx context.Context, token fencelock.Token) error {
			fnCtx = ctx
			if ctx.Err() != nil || ctx.Value(key{}) != "value" || token <= 0 {
				t.Errorf("fn got the context %v and the token %d, want a live context with the caller's values, and a positive token", ctx, token)
			}
			t.checkHeld(other, name)
			return want
		})
		if !errors.Is(err, want) || want == nil && err != nil {
			t.Errorf("WithLock returned %v, want the result of fn: %v", err, want)
		}
		if fnCtx != nil && fnCtx.Err() == nil {
			t.Error("WithLock has returned, but the context of fn has not ended")
		}
		t.checkFree(other, name)
	}

	func() {
		defer func() {
			if r := recover(); r != "panic of fn" {
				t.Errorf("fn panicked, but recover() after WithLock returned %v", r)
			}
		}()
		_ = fencelock.WithLock(ctx, l, name, func(context.Context, fencelock.Token) error { panic("panic of fn") })
	}()
	t.checkFree(other, name)

	exited := make(chan struct{})
	go func() {
		defer close(exited)
		_ = fencelock.WithLock(ctx, l, name, func(context.Context, fencelock.Token) error {
			runtime.Goexit()
			return nil
		})
		t.Error("fn called runtime.Goexit, but WithLock returned")
	}()
	<-exited
	t.checkFree(other, name)

	lock := t.acquire(other, name)
	err := fencelock.WithLock(ctx, l, name, func(context.Context, fencelock.Token) error {
		t.Error("WithLock called fn although somebody else holds the lock")
		return nil
	}, fencelock.Wait(0))
	if !errors.Is(err, fencelock.ErrHeld) {
		t.Errorf("WithLock with Wait(0), of a lock that is held: %v, want ErrHeld", err)
	}
	t.release(lock)
}

// If the lock is lost, the context of fn ends, and WithLock returns ErrLost even if fn
// returns nil.
func withLockReportsLoss(t *tester) {
	t.requireDelete()
	l, errFn := t.newLocker(t.shortTTL()), errors.New("error of fn")
	for _, want := range []error{nil, errFn} {
		name := t.newName()
		err := fencelock.WithLock(t.withTimeout(longWait), l, name, func(ctx context.Context, token fencelock.Token) error {
			t.backend.Delete(t, name)
			select {
			case <-ctx.Done():
			case <-time.After(t.backend.TTL + shortWait):
				t.Error("the lock was deleted, but the context of fn did not end")
			}
			var lost *fencelock.LostError
			if cause := context.Cause(ctx); !errors.As(cause, &lost) || lost.Token != token || lost.Name != name {
				t.Errorf("the cause of fn's context is %v, want a *LostError with the name %q and the token %d", cause, name, token)
			}
			if want == nil {
				return nil
			}
			return errors.Join(want, ctx.Err())
		})
		if !errors.Is(err, fencelock.ErrLost) {
			t.Errorf("WithLock after a loss: %v, want ErrLost", err)
		}
		if want != nil && !errors.Is(err, want) {
			t.Errorf("WithLock after a loss: %v, want the error of fn too", err)
		}
		if errors.Is(err, context.Canceled) {
			t.Errorf("WithLock after a loss: %v; it matches context.Canceled, as after a shutdown", err)
		}
	}
}

// A context with a timeout limits how long the lock is held. Otherwise it would be
// renewed for ever if fn hangs (RedLock.net#68).
func withLockEndsWithContext(t *tester) {
	l, other, name := t.newLocker(), t.newLocker(), t.newName()
	t.release(t.acquire(l, name)) // the first use of a name may take longer than the timeout
	err := fencelock.WithLock(t.withTimeout(2*t.backend.TTL), l, name, func(ctx context.Context, _ fencelock.Token) error {
		t.checkHeld(other, name)
		<-ctx.Done()
		if cause := context.Cause(ctx); !errors.Is(cause, context.DeadlineExceeded) {
			t.Errorf("the cause of fn's context is %v, want DeadlineExceeded", cause)
		}
		return nil
	})
	if err != nil {
		t.Errorf("WithLock: %v", err)
	}
	t.checkFree(other, name)
}
