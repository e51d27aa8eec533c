package lease

import (
	"context"
	"errors"
)

// Scoper is a Driver on whose server the same name may be another lock for each caller, for example
// because each tenant has its own schema. The engine passes a lease on only within its scope.
type Scoper interface {
	// HasScopes reports whether the engine has to call Scope. It is asked once.
	HasScopes() bool

	// Scope returns the scope of the caller whose ctx this is. It is called once for each call that
	// acquires a lock, and may send a request. All requests of the attempt have the result in
	// Request.Scope.
	Scope(ctx context.Context) (string, error)
}

// findScope sets w.scope. If ctx ends or the Locker is closed, it returns nil, and waitOnce reports that.
func (l *Locker) findScope(ctx context.Context, name string, w *waiter) error {
	request, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(l.open, cancel)()
	over := func() bool { return ctx.Err() != nil || l.open.Err() != nil }
	for !over() {
		err := awaitAnswer(request, w.settings.TTL, func(ctx context.Context) (err error) {
			w.scope, err = l.scoper.Scope(ctx)
			return err
		})
		if err == nil || over() {
			break
		}
		if !errors.Is(err, errNoAnswer) || w.oneShot { // otherwise the waiter asks again; it has waited long enough
			return wrap("acquire", name, unmark(err))
		}
	}
	return nil
}
