package cas

import (
	"context"
	"errors"
	"iter"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/option"
)

// Locker is a [fencelock.Locker] that keeps its locks in a [Store]. It is safe for concurrent use.
type Locker struct {
	engine *lease.Locker
	store  Store
}

var (
	_ fencelock.Breaker = (*Locker)(nil)
	_ fencelock.Checker = (*Locker)(nil)
	_ fencelock.Lister  = (*Locker)(nil)
)

// New returns a Locker on s, which may be a [Watcher] and a [Checker]. It sends nothing. Besides the
// options of package fencelock, it accepts [LocalExpiry].
func New(s Store, opts ...fencelock.Option) (*Locker, error) {
	if s == nil {
		return nil, errors.New("fencelock: cas.New: the Store is nil")
	}
	slowPolls := fencelock.Backoff(100*time.Millisecond, 2*time.Second) // requests may cost money
	set, err := lease.Options("cas.New", option.ForLocker, append([]fencelock.Option{slowPolls}, opts...), localExpiryKey)
	if err != nil {
		return nil, err
	}
	// A slot must be claimed within a tenth of the period, and the first use of a name takes 2 s.
	set.Scheduling.MinPeriod = 30 * time.Second
	if set.Has(localExpiryKey) {
		set.Scheduling.Refusal = "with cas.LocalExpiry, a single attempt cannot take over from a " +
			"replica that has died; use a Locker without that option, or redis.New or pg.NewLease"
	}
	return &Locker{lease.New(newDriver(s, set), set), s}, nil
}

func newDriver(s Store, set option.Set) lease.Driver {
	d := &driver{store: s, localExpiry: set.Has(localExpiryKey)}
	if w, ok := s.(Watcher); ok {
		return wakingDriver{d, w}
	}
	return d
}

const localExpiryKey option.Of[bool] = "cas.LocalExpiry"

// LocalExpiry keeps the store's clock from ending a lock that is held. The Locker then takes a lock
// from a crashed holder only after it has itself seen the record unchanged for a TTL, so the one
// TryAcquire of a new process never does. Use it if [Snapshot.Written] and Now may differ by more
// than a second for the same moment, for example behind a proxy that sets its own Date header.
// Tokens still come from Now.
//
// The store's clock still ends the [fencelock.MinHold] of a lock that has been released. Otherwise
// a job that starts a new process for each run would run only once. A wrong clock can therefore
// shorten a MinHold, or prolong it for a new process.
//
// It is an option for [New], kube.New and s3.New. Give it to every Locker of the store.
func LocalExpiry() fencelock.Option {
	return func(s *option.Set) { s.Put(localExpiryKey, true) }
}

// Acquire waits until it gets the lock on name. See [fencelock.Locker].
func (l *Locker) Acquire(ctx context.Context, name string, opts ...fencelock.Option) (fencelock.Lock, error) {
	return l.engine.Acquire(ctx, name, opts...)
}

// TryAcquire makes one attempt to get the lock on name. At the first use of a name, that takes
// about two seconds. See [fencelock.Locker].
func (l *Locker) TryAcquire(ctx context.Context, name string, opts ...fencelock.Option) (fencelock.Lock, error) {
	return l.engine.TryAcquire(ctx, name, opts...)
}

// Status reports who holds the lock on name. See [fencelock.Inspector].
func (l *Locker) Status(ctx context.Context, name string) (fencelock.Status, error) {
	return l.engine.Status(ctx, name)
}

// Break takes the lock on name away from its holder, who notices it at the next renewal. See
// [fencelock.Breaker].
func (l *Locker) Break(ctx context.Context, name string, t fencelock.Token) error {
	return l.engine.Break(ctx, name, t)
}

// List yields an error that matches [errors.ErrUnsupported], because a [Store] cannot list its keys,
// and a key does not tell the name. See [fencelock.Lister].
func (l *Locker) List(context.Context, string) iter.Seq2[fencelock.Entry, error] {
	return lease.CannotList("this store keeps only hashes of the names; ask for the status of a name that you know, " +
		"or use the store's own tools, such as kubectl get leases or aws s3 ls")
}

// Close ends the calls that are waiting, notifies the holders that their locks are lost, and
// releases the locks. A running function of [fencelock.WithLock] is cancelled, and keeps its lock
// until it has returned. Close returns when all that is done, or when ctx ends; then the rest is
// done in the background. If ctx has no deadline, Close waits for running functions for at most 30
// seconds. It may be called again.
//
// Close does not close the Store.
func (l *Locker) Close(ctx context.Context) error { return l.engine.Close(ctx) }
