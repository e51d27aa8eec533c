package sqllease

import (
	"time"

	"github.com/fencelock/fencelock"
)

// Row is what the table says about a lock, as seen by one attempt.
type Row struct {
	Exists    bool
	Now       int64           // the server's clock, in microseconds since 1970
	Counter   int64           // the last token of this name
	First     fencelock.Token // the first token of the present lease, or else of the last one
	Owner     string          // the attempt that has the lease, even if it has expired; "" after its release
	Left      time.Duration   // until the lease expires; negative once it has expired or was released
	TTL       time.Duration   // of the lease
	Holder    string          // describes the process that has the lease, or had the last one
	Released  bool            // this attempt has released the lock
	Cancelled bool            // this attempt was cancelled, or somebody has broken its lease
	Place     int             // of this attempt in the queue, from 1; 0 if it is not there
	Waiters   int             // how many are in the queue

	Sent time.Time // when the row was requested
}

// Standing is what a row means for an attempt.
type Standing int

const (
	Free      Standing = iota // nobody has the lock
	Yours                     // the attempt has the lock
	Expired                   // the attempt had the lock until its TTL had passed, and nobody has taken it since
	Held                      // somebody else has the lock
	Taken                     // somebody else has taken the lock, and that lease has expired, too
	Released                  // the attempt has released the lock
	Cancelled                 // the attempt was cancelled, and must not get the lock any more
)

// Standing returns what the row means for the attempt for which it was read.
func (r Row) Standing(attempt string) Standing {
	live := r.Left > 0
	switch {
	case r.Released: // first, because an attempt may be cancelled after its release
		return Released
	case r.Cancelled:
		return Cancelled
	case r.Owner == "":
		return Free
	case r.Owner == attempt && live:
		return Yours
	case r.Owner == attempt:
		return Expired
	case live:
		return Held
	default:
		return Taken
	}
}

// HasSeen reports whether the server knows of the attempt's grant, whose last token is given. Only
// then can the row prove a loss; see errNotSeen.
func (r Row) HasSeen(last fencelock.Token) bool { return r.Cancelled || r.Counter >= int64(last) }

// Lost returns the error for a former holder.
func (s Standing) Lost() error {
	switch s {
	case Expired:
		return &fencelock.LostError{Reason: fencelock.Expired}
	case Held, Taken:
		return &fencelock.LostError{Reason: fencelock.Taken}
	default:
		return &fencelock.LostError{Reason: fencelock.Deleted}
	}
}

// heldBy describes the process that keeps the attempt from having the lock, if that is known.
func (r Row) heldBy(attempt string) string {
	if r.Standing(attempt) == Held {
		return r.Holder
	}
	return ""
}

// Reserve is for how long after the end of a lease only the first in the queue may take the lock.
const Reserve = 100 * time.Millisecond

// RefusedFor returns how long the attempt has to wait if no lease is renewed: until the present one expires, or until the
// lock is no longer reserved for the first in the queue. It returns 0 if the attempt can have the lock now.
func (r Row) RefusedFor(attempt string) time.Duration {
	if r.Standing(attempt) == Held {
		return r.Left
	}
	ended := -r.Left
	// If the lease seems to end in the future, the server's clock was set back.
	if r.Waiters == 0 || r.Place == 1 || ended < 0 || ended > Reserve {
		return 0
	}
	return Reserve - ended + time.Microsecond
}

// QueueSize is how many attempts the queue has room for. It is part of the stored format.
const QueueSize = 64

// rank is the attempt's place in the queue. If it has none, it comes after all who have.
func (r Row) rank() int {
	if r.Place == 0 {
		return r.Waiters + 1
	}
	return r.Place
}

// stagger is how much longer a waiter holds off than the one before it.
const stagger = 5 * time.Millisecond

// holdOff is RefusedFor, but longer for those behind the second place. The first may be late only
// because the server is busy. If all others then sent a Take at once, it would get busier still.
func (r Row) holdOff(attempt string) time.Duration {
	if r.Left > 0 || r.rank() <= 2 {
		return r.RefusedFor(attempt)
	}
	return max(0, Reserve+stagger*time.Duration(r.rank()-2)+r.Left)
}
