package lease

import (
	"context"
	"slices"

	"github.com/fencelock/fencelock/internal/option"
)

// maxLooks is how many looks a Locker has under way at most. A look costs the server more than an
// attempt, so those of a crowd would delay renewals. Further callers do not wait, but make attempts.
const maxLooks = 64

// Look returns nil if only an attempt tells whether a name is held.
func (l *Locker) Look() option.Look {
	if _, ok := l.driver.(Looker); !ok {
		return nil
	}
	return l.look
}

func (l *Locker) look(ctx context.Context, names []string) ([]string, bool, error) {
	l.mu.Lock()
	if l.closed {
		l.mu.Unlock()
		return names, false, l.open.Err()
	}
	// TryAcquire would refuse these without a request.
	names = slices.DeleteFunc(names, func(name string) bool { return l.entries[entryID{name: name}] != nil })
	l.tasks.Add(1)
	l.mu.Unlock()
	defer l.tasks.Done()
	defer l.looks.Add(-1)
	if l.looks.Add(1) > maxLooks || len(names) < 2 { // for one name, an attempt is no dearer
		return names, false, nil
	}

	keys := make([]string, len(names))
	for i, name := range names {
		keys[i] = l.Key(name)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(l.open, cancel)()
	var held []bool
	if err := awaitAnswer(ctx, 0, func(ctx context.Context) (err error) { // no TTL depends on this answer
		var scope string
		if l.scoper != nil {
			if scope, err = l.scoper.Scope(ctx); err != nil {
				return err
			}
		}
		held, err = l.driver.(Looker).Held(ctx, scope, keys)
		return err
	}); err != nil {
		return names, false, err
	}
	left := names[:0]
	for i, name := range names {
		if !held[i] {
			left = append(left, name)
		}
	}
	return left, true, nil
}
