package lease

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/fencelock/fencelock"
)

// Inspector is a Driver that can look at the locks of all processes, and end them.
type Inspector interface {
	// Status returns what the server knows about key.
	Status(ctx context.Context, key string) (fencelock.Status, error)

	// Break ends the lease whose first token is given, as Status shows it. It does nothing if that lease is over. The
	// former holder must not get the lock back: its renewals and its Release report a loss. The next waiter gets the
	// lock, as after a Release. For a shared lock, see Sharer.
	Break(ctx context.Context, key string, first fencelock.Token) error
}

// Status implements fencelock.Inspector.
func (l *Locker) Status(ctx context.Context, name string) (s fencelock.Status, err error) {
	name = strings.Clone(name) // a request can outlive a cancelled call
	err = l.inspect("status", name, func(d Inspector) error {
		s, err = d.Status(ctx, l.Key(name))
		s.Holder = printable(s.Holder)
		return err
	})
	return s, err
}

// Break implements fencelock.Breaker.
func (l *Locker) Break(ctx context.Context, name string, t fencelock.Token) error {
	name = strings.Clone(name) // a request can outlive a cancelled call
	return l.inspect("break", name, func(d Inspector) error {
		if t <= 0 {
			return fmt.Errorf("%d is not a valid token: tokens are positive", t)
		}
		s, err := d.Status(ctx, l.Key(name))
		if err != nil {
			return err
		}
		if s.Held && s.Shared == 0 && s.Token < t && t <= s.Token+maxPasses {
			t = s.Token // the lease was passed on, but the server only knows its first token
		}
		return d.Break(ctx, l.Key(name), t)
	})
}

func (l *Locker) inspect(verb, name string, f func(Inspector) error) error {
	if err := CheckName(name); err != nil {
		return err
	}
	d, ok := l.driver.(Inspector)
	if !ok {
		return wrap(verb, name, errors.ErrUnsupported)
	}
	if err := f(d); err != nil {
		return wrap(verb, name, unmark(err))
	}
	return nil
}
