package cas

import (
	"context"
	"errors"
	"time"
)

// Store keeps one small record for each key. The keys are results of [SafeName]. A record is JSON
// of at most 2 KiB, which the Store need not understand. Records are never deleted.
//
// The methods are called concurrently, and must return when ctx ends. A request may be lost,
// repeated, or take effect after its call has returned an error.
type Store interface {
	// Get returns the record, and must see every Put that has succeeded: no cache, and no replica
	// that lags. If there is no record, it returns a Snapshot without a Version, and no error.
	//
	// Get must not return a write that can still be rolled back, as MongoDB's default read concern
	// does. A Locker that reads its own write takes it as confirmed, so a rollback would leave two
	// holders.
	Get(ctx context.Context, key string) (Snapshot, error)

	// Put writes data if the record has the given version, atomically, and returns the new version.
	// An empty version means that the record must not exist. If the condition fails, even because
	// the record is gone, the error matches [ErrConflict]. Put must report success only for a write
	// that can no longer be rolled back.
	Put(ctx context.Context, key string, data []byte, version string) (string, error)
}

// Snapshot is a record as a [Store] has read it.
type Snapshot struct {
	// Data is what Put has written.
	Data []byte

	// Version identifies this state of the record. Other data under the same key must never have
	// the same Version, even after the record was deleted. A hash of Data is enough.
	Version string

	// Now is the time of the read by the store's clock, never by the client's. It is required,
	// because tokens come from it. It may be rounded down to a second.
	Now time.Time

	// Written is when this version was written, by the same clock, and may be rounded in the same
	// way. It must not lie before the call of its Put.
	//
	// If it is zero, a Locker counts the TTL of a crashed holder, and the rest of a MinHold, from its
	// own first read of the record. Such a store cannot serve a job with Wait(0) that starts a new
	// process for each run: after one crash or one MinHold, every later run finds the lock held.
	Written time.Time
}

// Watcher is a [Store] that can wake waiters, so that they need not wait for their next poll.
type Watcher interface {
	Store

	// Watch returns a channel that receives something after the record has changed. It needs a
	// buffer of one, and sends must not block. The watch lasts until ctx ends; close the channel if
	// it breaks before. A wake-up that is missed or needless costs only time, and so does a call
	// that hangs: waiters go on polling.
	Watch(ctx context.Context, key string) (<-chan struct{}, error)
}

// The errors of a [Store] that mean something to a [Locker]. They may be wrapped.
var (
	// ErrConflict means that the condition of a Put has failed.
	ErrConflict = errors.New("the record has changed")

	// ErrThrottled means that the store asks for fewer requests. Attempts for that key then pause
	// for at least a second; see also [ThrottledError]. Acquire tries again, and TryAcquire returns
	// the error. During the pause, TryAcquire waits if at most two seconds are left, and otherwise
	// returns the error again.
	ErrThrottled = errors.New("the store limits the rate of requests")

	// ErrDenied means that repeating the request cannot help, for example because a permission is
	// missing. Acquire fails at once. A release or a clean-up whose grant was not denied is repeated
	// for ten seconds, because a store that is starting may not know its permissions yet.
	ErrDenied = errors.New("the store denies the request")
)

// ThrottledError is [ErrThrottled] from a store that says for how long, as by HTTP's Retry-After.
type ThrottledError struct {
	// RetryAfter is how long waiters send nothing more about this key. At most a minute counts.
	RetryAfter time.Duration
}

func (e *ThrottledError) Error() string { return ErrThrottled.Error() }

// Unwrap returns [ErrThrottled].
func (e *ThrottledError) Unwrap() error { return ErrThrottled }
