package lease

import (
	"context"
	"time"

	"github.com/fencelock/fencelock/internal/backoff"
)

// The option MinHold keeps a lock taken after its holder has released it. If the driver is a Keeper, the server does that,
// and Keeper.Keep takes the place of Driver.Release. Otherwise the engine becomes the next holder of the lease.

// sendRelease asks the server to free the lock. If the time set by MinHold is not over, the server frees it at the end of
// that time.
func (l *Locker) sendRelease(ctx context.Context, k *lock) error {
	s := k.lease
	if left := time.Until(k.keepUntil); left > 0 && l.keeper != nil {
		return l.keeper.Keep(ctx, s.request, s.grant, left)
	}
	return l.driver.Release(ctx, s.request, s.grant)
}

// keepLeaseLocked passes the lease of a lock that has been released to the engine itself. The engine renews it like any other,
// and releases it when the time set by MinHold is over. Close waits for that.
func (l *Locker) keepLeaseLocked(released *lock) {
	s := released.lease
	k := &lock{locker: l, lease: s, name: released.name, token: released.token, heldByEngine: true}
	s.lock = k
	l.endWorkLocked(s)
	l.tasks.Go(func() {
		_ = backoff.Sleep(k.lostContext(), time.Until(released.keepUntil)) // a loss ends it early
		_ = k.Release(context.Background())
	})
}
