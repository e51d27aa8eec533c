package locktest

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/fencelock/fencelock"
)

// Close ends the waits of its own Locker, and releases its locks. It does not touch
// the locks of others.
func closeEndsEverything(t *tester) {
	l, other := t.newLocker(), t.newLocker()
	name, othersName := t.newName(), t.newName()
	lock, othersLock := t.acquire(l, name), t.acquire(other, othersName)
	const waiters = 10
	results := make(chan error, 2*waiters)
	for range waiters {
		for _, name := range []string{name, othersName} {
			go func() {
				_, err := l.Acquire(context.Background(), name)
				results <- err
			}()
		}
	}
	t.checkStaysHeld(lock, 50*time.Millisecond) // gives the waiters time to start
	var running sync.WaitGroup
	for range 3 {
		running.Go(func() {
			if err := l.Close(t.withTimeout(longWait)); err != nil {
				t.Errorf("Close, called three times at once: %v", err)
			}
		})
	}
	running.Wait()
	if reason := t.waitForLoss(lock, shortWait).Reason; reason != fencelock.Closed {
		t.Errorf("after Close, the reason of the loss is %q, want %q", reason, fencelock.Closed)
	}
	for range 2 * waiters {
		select {
		case err := <-results:
			if !errors.Is(err, fencelock.ErrClosed) {
				t.Errorf("Acquire that was waiting during Close: %v, want ErrClosed", err)
			}
		case <-time.After(shortWait):
			t.Fatal("Close has returned, but an Acquire is still waiting")
		}
	}
	for what, acquire := range map[string]acquireFunc{"Acquire": l.Acquire, "TryAcquire": l.TryAcquire} {
		if _, err := acquire(t.withTimeout(longWait), name); !errors.Is(err, fencelock.ErrClosed) {
			t.Errorf("%s after Close: %v, want ErrClosed", what, err)
		}
	}
	if err := lock.Release(t.withTimeout(longWait)); !errors.Is(err, fencelock.ErrLost) {
		t.Errorf("Release after Close: %v, want ErrLost", err)
	}
	next, err := other.TryAcquire(t.withTimeout(longWait), name)
	if err != nil {
		t.Fatalf("Close has returned, but its lock is not free: %v", err)
	}
	t.release(next)
	t.checkStaysHeld(othersLock, 0)
	t.release(othersLock)
}

// Close undoes attempts that are still waiting for the server's reply, and returns
// only when this is done.
func closeUndoesPendingAttempts(t *tester) {
	l, link := t.newLockerWithLink()
	other, names := t.newLocker(), t.newNamesUpTo(10)
	t.release(t.acquire(l, t.newName())) // connects to the server
	link.Delay(300 * time.Millisecond)
	results := make(chan error, len(names))
	for _, name := range names {
		go func() {
			_, err := l.Acquire(context.Background(), name)
			results <- err
		}()
	}
	observer := t.newLocker()
	t.waitUntil("the first attempt has reached the server", longWait, func() bool {
		// Status does not compete with a client that needs several round trips.
		if _, ok := observer.(fencelock.Inspector); ok {
			return t.status(observer, names[0]).Held
		}
		lock, err := observer.TryAcquire(context.Background(), names[0])
		if err == nil {
			t.release(lock)
		}
		return errors.Is(err, fencelock.ErrHeld)
	})
	if err := l.Close(t.withTimeout(longWait)); err != nil {
		t.Fatalf("Close: %v", err)
	}
	undone := 0
	for range names {
		if err := <-results; err != nil {
			undone++
			if !errors.Is(err, fencelock.ErrClosed) {
				t.Errorf("Acquire that was pending during Close: %v, want ErrClosed", err)
			}
		}
	}
	for _, name := range names {
		lock, err := other.TryAcquire(t.withTimeout(longWait), name)
		if err != nil {
			t.Fatalf("Close has returned, but it has left something on the server: %v", err)
		}
		t.release(lock)
	}
	if undone == 0 {
		t.repeat("all attempts succeeded before Close; does Link.Delay work?")
	}
}

// Close cancels the function of WithLock, which needs time to stop. Until it has returned, nobody
// else may begin the same work.
func closeWaitsForRunningFunction(t *tester) {
	for _, names := range [][]string{t.newNames(1), t.newNames(4)} {
		l, other := t.newLocker(), t.newLocker()
		bare := t.acquire(l, t.newName())
		job := t.startSlowJob(l, names)
		ctx, closed := t.withTimeout(3*longWait), make(chan error, 1)
		go func() { closed <- l.Close(ctx) }()
		job.awaitCancellation()
		t.checkFree(other, bare.Name())
		for _, name := range names {
			t.checkHeld(other, name)
		}
		select {
		case err := <-closed:
			t.Fatalf("Close returned %v while the function was still running", err)
		default:
		}
		job.finish()
		if err := <-closed; err != nil {
			t.Fatalf("Close: %v", err)
		}
		for _, name := range names {
			lock, err := other.TryAcquire(t.withTimeout(longWait), name)
			if err != nil {
				t.Fatalf("Close has returned, but the lock of the function is not free: %v", err)
			}
			t.release(lock)
		}
	}
}

// If the ctx of Close ends first, Close must not end the session or the pool that the lock of a
// running function needs for its renewals.
func lockOfRunningFunctionOutlastsClose(t *tester) {
	l, other, name := t.newLocker(t.shortTTL()), t.newLocker(), t.newName()
	job := t.startSlowJob(l, []string{name})
	start := time.Now()
	err := l.Close(t.withTimeout(50 * time.Millisecond))
	if took := t.since(start); !errors.Is(err, context.DeadlineExceeded) || took > shortWait {
		t.repeatIfStalled()
		t.Fatalf("Close with a deadline of 50 ms returned %v after %v, want DeadlineExceeded", err, took)
	}
	job.awaitCancellation()
	lock, err := other.Acquire(t.withTimeout(longWait+2*t.backend.TTL), name,
		fencelock.Wait(2*t.backend.TTL))
	if err == nil {
		t.release(lock)
	}
	if !errors.Is(err, fencelock.ErrHeld) {
		t.repeatIfStalled()
		t.Fatalf("Acquire for two TTLs while the function was still running: %v, want ErrHeld", err)
	}
	job.finish()
	t.checkFree(other, name)
}

// A function that closes its own Locker cannot wait for itself, and keeps its lock.
func closeInsideFunctionKeepsLock(t *tester) {
	l, other, name := t.newLocker(), t.newLocker(), t.newName()
	job := func(ctx context.Context, _ fencelock.Token) error {
		start := time.Now()
		if err := l.Close(ctx); err == nil || t.since(start) > shortWait {
			t.Errorf("Close inside the function returned %v after %v, want an error at once",
				err, time.Since(start))
		}
		if err := l.Close(t.withTimeout(200 * time.Millisecond)); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Close inside the function, with its own deadline: %v, want DeadlineExceeded", err)
		}
		t.checkHeld(other, name)
		return nil
	}
	err := fencelock.WithLock(t.withTimeout(longWait), l, name, job)
	if !errors.Is(err, fencelock.ErrLost) {
		t.Errorf("WithLock whose function has called Close: %v, want ErrLost", err)
	}
	t.checkFree(other, name)
}

// slowJob is a call of WithLock or WithLocks whose function goes on after its ctx has ended.
type slowJob struct {
	t         *tester
	cancelled <-chan struct{}
	letReturn context.CancelFunc
	result    chan error
}

// startSlowJob returns when the function runs.
func (t *tester) startSlowJob(l Locker, names []string) *slowJob {
	mayReturn, letReturn := context.WithCancel(context.Background())
	t.Cleanup(letReturn)
	job := &slowJob{t: t, letReturn: letReturn, result: make(chan error, 1)}
	running := make(chan (<-chan struct{}), 1)
	work := func(ctx context.Context) error {
		running <- ctx.Done()
		<-mayReturn.Done()
		return context.Cause(ctx)
	}
	go func() {
		ctx, wait := context.Background(), fencelock.Wait(longWait)
		if len(names) == 1 {
			job.result <- fencelock.WithLock(ctx, l, names[0],
				func(ctx context.Context, _ fencelock.Token) error { return work(ctx) }, wait)
			return
		}
		job.result <- fencelock.WithLocks(ctx, l, names,
			func(ctx context.Context, _ []fencelock.Token) error { return work(ctx) }, wait)
	}()
	select {
	case job.cancelled = <-running:
	case err := <-job.result:
		t.repeatIfStallExplains(err)
		t.Fatalf("the function was not called: %v", err)
	}
	return job
}

func (j *slowJob) awaitCancellation() {
	j.t.Helper()
	select {
	case <-j.cancelled:
	case <-time.After(longWait):
		j.t.Fatal("Close has not cancelled the ctx of the function")
	}
}

// finish lets the function return, and checks that the caller learns why it was cancelled.
func (j *slowJob) finish() {
	j.t.Helper()
	j.letReturn()
	err := <-j.result
	if lost, ok := errors.AsType[*fencelock.LostError](err); !ok || lost.Reason != fencelock.Closed {
		j.t.repeatIfStalled()
		j.t.Errorf("the call that Close has cancelled returned %v, want the reason Closed", err)
	}
}
