package option

import "time"

// Scheduling is what a backend's constructor tells package schedule about its limits. The zero
// value suits a server that keeps a lock for its TTL or MinHold, and then frees it at once.
type Scheduling struct {
	// Refusal says why the Locker cannot keep a schedule, and which one can. It is empty if it can.
	Refusal string
	// MinPeriod is the shortest period that leaves room for the server's coarse clock.
	MinPeriod time.Duration
	// GrantedTTL returns the TTL that the server has chosen in place of the Locker's, or else zero.
	// It is nil if the server never does that.
	GrantedTTL func() time.Duration
}

// EndsWithConnection is the Refusal of the session locks of the SQL backends.
const EndsWithConnection = "the locks of NewAdvisory and NewRow end with their connection, " +
	"so a crash would repeat a slot; use NewLease or OpenLease"

// Probe is an option of Acquire and TryAcquire. The engine calls f with the settings that the call
// would have, and returns context.Canceled without a request or an event. Unlike a method, an
// option passes through wrappers.
func Probe(f func(Set)) func(*Set) { return func(s *Set) { s.Probe = f } }
