package lease

import (
	"context"

	"github.com/fencelock/fencelock"
)

// Close tells a running function of WithLock to stop, but the function needs time for that, and
// nobody else may begin the same work meanwhile. So for a lock with option.CloseWaits, Close only
// notifies the holder, and passes the lease on to an heir: a lock that belongs to the engine, and
// that is renewed like any other. The holder's call of Release releases the heir.
//
// The holder sees an ordinary loss, because that is the one signal that passes through every
// wrapper of a Lock. A function that it has stopped therefore never looks like a success.

// runningWork counts the leases that Close has passed on to heirs. Locker.mu protects it.
type runningWork struct {
	leases int
	ended  chan struct{} // closed when none is left; nil if Close has found none; only Close sets it
}

// holdForWorkLocked notifies the holder of s, and keeps s until that holder calls Release.
func (l *Locker) holdForWorkLocked(s *lease) {
	k := s.lock
	k.notifyLocked(fencelock.LostError{Reason: fencelock.Closed})
	k.heir = &lock{
		locker: l, lease: s, name: k.name, token: k.token, keepUntil: k.keepUntil, heldByEngine: true,
	}
	s.lock, s.heldForWork = k.heir, true
	l.work.leases++
	if l.work.ended != nil {
		return
	}
	// One task stands for all the work, so that renewals and releases may still begin theirs.
	l.work.ended = make(chan struct{})
	l.tasks.Go(func() {
		<-l.work.ended
		l.mu.Lock() // whoever has ended the last lease begins its own task before it unlocks
		defer l.mu.Unlock()
	})
}

// endWorkLocked notes that s protects no more work, because it is released or really lost.
func (l *Locker) endWorkLocked(s *lease) {
	if !s.heldForWork {
		return
	}
	s.heldForWork = false
	if l.work.leases--; l.work.leases == 0 {
		close(l.work.ended)
	}
}

// EndWork implements option.WorkEnder.
func (k *lock) EndWork() {
	k.locker.mu.Lock()
	defer k.locker.mu.Unlock()
	k.closeWaits = false
	if k.heir != nil && k.lease.heldForWork {
		k.locker.loseLocked(k.lease, fencelock.LostError{Reason: fencelock.Closed})
	}
}

// releaseHeir is Release for a lock that has an heir. It waits for the server as usual, because the
// process may exit as soon as WithLock has returned. The result is the loss that the holder knows.
func (k *lock) releaseHeir(ctx context.Context) error {
	_ = k.heir.Release(ctx)
	return k.err
}
