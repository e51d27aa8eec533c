package lease

import (
	"time"

	"github.com/fencelock/fencelock"
)

// RenewNow makes the renewal of locks due, and returns without waiting for it. It is for tests on
// real servers: a TTL that is short enough to wait for a renewal runs out on a busy machine.
//
// The locks must come from one Locker, which renews them in one batch for each TTL. RenewNow skips
// a lock that has ended, or whose renewal is already under way.
func RenewNow(locks ...fencelock.Lock) {
	l := locks[0].(*lock).locker
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	for _, held := range locks {
		k := held.(*lock)
		if k.locker != l {
			panic("lease.RenewNow: the locks come from several Lockers")
		}
		if k.lease.index >= 0 && !k.lease.renewing {
			l.moveRenewalLocked(k.lease, now)
		}
	}
	l.setRenewTimerLocked()
}
