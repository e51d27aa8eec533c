package option

import "sync"

// MaxExtraCalls is the limit of an [ExtraCalls]. With a limit for each caller instead, a burst of
// callers would queue so many requests that the renewals of unrelated locks came too late.
const MaxExtraCalls = 256

// ExtraCalls limits the calls that WithLocks makes on one Locker in addition to one for each caller.
// Only a Locker whose calls need no connection of their own has one. A nil *ExtraCalls allows none.
type ExtraCalls struct {
	locker any // a fencelock.Locker, a type that this package cannot import

	mu    sync.Mutex
	taken int
}

// NewExtraCalls returns the limit for locker, which must be a pointer.
func NewExtraCalls(locker any) *ExtraCalls { return &ExtraCalls{locker: locker} }

// BelongsTo reports whether locker is the very Locker that has this limit, and no wrapper of it.
func (e *ExtraCalls) BelongsTo(locker any) bool { return e != nil && e.locker == locker }

// Reserve reserves as many calls as are left, but at most wanted. They count until done is called.
func (e *ExtraCalls) Reserve(wanted int) (reserved int, done func()) {
	if e == nil {
		return 0, func() {}
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	reserved = min(wanted, MaxExtraCalls-e.taken)
	e.taken += reserved
	return reserved, func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		e.taken -= reserved
	}
}
