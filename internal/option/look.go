package option

import "context"

// MaxLook is how many names a look takes at most. So it costs the server only as much as a few
// attempts, and fits into one transaction of etcd.
const MaxLook = 100

// Look lets package semaphore ask about many names in one request. The answer is only a hint: it
// saves attempts, and grants nothing.
type Look struct {
	// For is the Locker itself, a pointer, which its constructor sets. A semaphore looks only if it
	// was given that very Locker, because a wrapper may change the names, and must see each call.
	For any

	// After returns how many attempts a call makes before its first look. A constructor may set it.
	// Otherwise a call makes one, from which it learns of the Look.
	After func(slots int) int

	// Free returns names that are worth an attempt, and none only if all are held. It may leave
	// out further free names, so a caller whose attempts fail must ask again about the others. If
	// it cannot tell, it returns all names. answered says that the server has replied.
	//
	// The engine sets Free if its driver is a lease.Looker.
	Free func(ctx context.Context, scope string, names []string) (free []string, answered bool)
}

// Receipt is what the engine tells package semaphore about an attempt. In the error, it would show
// to observers, and a wrapper could drop it.
type Receipt struct {
	Scope       string // of the caller, for Look.Free; see lease.Scoper
	RefusedHere bool   // the engine has refused the attempt without asking the server
}
