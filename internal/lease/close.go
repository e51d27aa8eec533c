package lease

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/fencelock/fencelock"
)

// callerCodeLimit is how long a Close without a deadline waits for running work, and for the
// observer. Either of them may be the caller of Close, which would then wait for itself.
const callerCodeLimit = 30 * time.Second

// errStillRunning means that Close has stopped waiting for running work, whose locks stay held.
var errStillRunning = errors.New("fencelock: close: a job is still running, " +
	"and keeps its lock until it returns or the process exits")

// Close ends the waits, and notifies the holders that their locks are lost, with the reason Closed.
// It releases these locks at once, except for those under which work is running; see work.go.
//
// Close returns when that work has ended, the engine holds no more locks for MinHold, all clean-ups
// are done, the driver has closed its sessions and subscriptions, and the observer has seen the
// events so far. It also returns when ctx ends, and the rest then happens in the background. Later
// acquires fail with ErrClosed. Close may be called again.
func (l *Locker) Close(ctx context.Context) error {
	l.mu.Lock()
	if !l.closed {
		l.closeLocked()
	}
	l.mu.Unlock()

	// No task begins from now on, except for those that a running one begins.
	stopped := make(chan error, 1)
	go func() {
		l.tasks.Wait()
		stopped <- l.stopDriver(ctx)
	}()
	if err := awaitCallerCode(ctx, l.work.ended); err != nil {
		return fmt.Errorf("%w: %w", errStillRunning, err)
	}
	select {
	case err := <-stopped:
		return errors.Join(err, l.events.wait(ctx))
	case <-ctx.Done():
		return fmt.Errorf("fencelock: close: the clean-up goes on in the background: %w", ctx.Err())
	}
}

func (l *Locker) closeLocked() {
	l.closed = true
	l.markClosed()
	for _, e := range l.entries {
		for w := e.firstLocked(); w != nil; w = e.firstLocked() {
			e.finishLocked(w, nil, wrap("acquire", e.name, fencelock.ErrClosed))
		}
		switch {
		case e.state == acquiring:
			l.forgetLocked(e)
		case e.state == releasing, e.lease.lock.heldByEngine: // see keep.go
		case e.lease.lock.closeWaits:
			l.holdForWorkLocked(e.lease)
		default:
			l.loseLocked(e.lease, fencelock.LostError{Reason: fencelock.Closed})
		}
	}
}

// awaitCallerCode waits until done is closed, which depends on code of the Locker's user. A nil
// channel means that there is nothing to wait for.
func awaitCallerCode(ctx context.Context, done <-chan struct{}) error {
	if done == nil {
		return nil
	}
	if _, limited := ctx.Deadline(); !limited {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, callerCodeLimit)
		defer cancel()
	}
	select {
	case <-done:
	case <-ctx.Done():
	}
	select {
	case <-done: // even if ctx has ended, too
		return nil
	default:
		return ctx.Err()
	}
}

// CloseThen is Close for a backend that ends its sessions even if the clean-up is not done. It
// calls end after Close. But end would free the locks of running work, so if Close has stopped
// waiting for such work, end is called in the background after the last release.
func (l *Locker) CloseThen(ctx context.Context, end func(context.Context) error) error {
	err := l.Close(ctx)
	if !errors.Is(err, errStillRunning) {
		return errors.Join(err, end(ctx))
	}
	go func() { // it ends soon after the work
		l.AwaitCleanUp()
		ctx, cancel := context.WithTimeout(context.Background(), CallTimeout(l.defaults.TTL))
		defer cancel()
		_ = end(ctx)
	}()
	return err
}

// AwaitCleanUp waits, without a limit, for what a call of Close has left to the background. The
// engine needs no connection afterwards.
func (l *Locker) AwaitCleanUp() {
	l.tasks.Wait()
	ctx, cancel := context.WithTimeout(context.Background(), CallTimeout(l.defaults.TTL))
	defer cancel()
	_ = l.stopDriver(ctx)
}

// OrClosed returns ErrClosed in place of an error that came after Close, which may have closed the
// Locker's own pool.
func (l *Locker) OrClosed(err error) error {
	if err != nil && l.open.Err() != nil {
		return fencelock.ErrClosed
	}
	return err
}

// stopDriver is the last step of Close. If ctx has ended in the meantime, the driver is stopped all the same.
func (l *Locker) stopDriver(ctx context.Context) error {
	if l.idle.driver == nil {
		return nil
	}
	if ctx.Err() != nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), CallTimeout(l.defaults.TTL))
		defer cancel()
	}
	return l.idle.driver.Idle(ctx)
}
