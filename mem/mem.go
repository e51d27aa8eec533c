// Package mem provides fencelock locks in memory, for unit tests and for trying
// out the library. These locks work within one process only. If you just want to
// keep goroutines apart in production, use a sync.Mutex: it is faster.
//
// A [Server] plays the part of a real lock server. Each [Locker] that you create on
// it behaves like a separate process, so one test can show how several processes
// compete for a lock.
//
// You can make everything happen that goes wrong with a real server. Methods of
// [Server] affect all Lockers: a lock expires ([Server.Expire]) or somebody takes it
// ([Server.Steal]); the server hangs ([Server.Pause]), returns errors ([Server.Fail]),
// loses its data ([Server.Forget]) or has its clock changed ([Server.StepClock]).
// Methods of [Link] delay, drop or hold back the messages of a single Locker.
//
// The package runs the same lock engine and passes the same conformance tests as
// the backends with a real server. It takes the time only from package time, so your
// tests can use testing/synctest and need not wait for a TTL.
package mem

import (
	"context"
	"errors"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/option"
)

// Locker is a [fencelock.Locker] that keeps its locks on a [Server]. The Server
// grants a lock to waiting Lockers in the order in which they asked for it.
type Locker struct {
	engine *lease.Locker
	driver *driver
}

var _ interface {
	fencelock.Breaker
	fencelock.Checker
	fencelock.Lister
} = (*Locker)(nil)

// New returns a new Locker on s, which behaves like another process. Unlike in other
// backends, [fencelock.Prefix] is empty by default. So you can pass the names of
// your locks to the methods of Server as they are.
func New(s *Server, opts ...fencelock.Option) (*Locker, error) {
	if s == nil {
		return nil, errors.New("mem: New: the Server is nil; create one with NewServer")
	}
	settings, err := lease.Options("mem.New", option.ForLocker, append([]fencelock.Option{fencelock.Prefix("")}, opts...))
	if err != nil {
		return nil, err
	}
	l := &Locker{driver: &driver{s, newLink()}}
	settings.Look.For = l
	l.engine = lease.New(l.driver, settings)
	return l, nil
}

// Acquire waits until it gets the lock on name. See [fencelock.Locker].
func (l *Locker) Acquire(ctx context.Context, name string, opts ...fencelock.Option) (fencelock.Lock, error) {
	return l.engine.Acquire(ctx, name, opts...)
}

// TryAcquire makes one attempt to get the lock on name. See [fencelock.Locker].
func (l *Locker) TryAcquire(ctx context.Context, name string, opts ...fencelock.Option) (fencelock.Lock, error) {
	return l.engine.TryAcquire(ctx, name, opts...)
}

// Status reports who holds the lock on name. See [fencelock.Inspector].
func (l *Locker) Status(ctx context.Context, name string) (fencelock.Status, error) {
	return l.engine.Status(ctx, name)
}

// Break takes the lock on name away from its holder. See [fencelock.Breaker].
func (l *Locker) Break(ctx context.Context, name string, t fencelock.Token) error {
	return l.engine.Break(ctx, name, t)
}

// Close ends the calls that are waiting, notifies the holders that their locks are lost, and
// releases the locks. A running function of [fencelock.WithLock] is cancelled, and keeps its lock
// until it has returned. Close returns when all that is done, or when ctx ends; then the rest is
// done in the background. If ctx has no deadline, Close waits for running functions for at most 30
// seconds. It may be called again.
//
// The Server and its other Lockers go on working.
func (l *Locker) Close(ctx context.Context) error { return l.engine.Close(ctx) }

// Link returns the simulated network between the Locker and its Server.
func (l *Locker) Link() *Link { return l.driver.link }
