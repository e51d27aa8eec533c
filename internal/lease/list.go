package lease

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"strings"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/option"
)

// Scan pages through the locks on a server whose key begins with keyPrefix. Entry.Name is the key.
// It may also yield locks that are free, and locks with other keys unless they are Shortened. It
// need not stop by itself after an error.
type Scan func(ctx context.Context, keyPrefix string) iter.Seq2[fencelock.Entry, error]

// List implements fencelock.Lister with the scan of a backend.
func (l *Locker) List(ctx context.Context, prefix string, scan Scan) iter.Seq2[fencelock.Entry, error] {
	prefix = strings.Clone(prefix) // the iterator runs after List has returned
	return func(yield func(fencelock.Entry, error) bool) {
		fail := func(err error) { yield(fencelock.Entry{}, fmt.Errorf("fencelock: list: %w", unmark(err))) }
		if len(prefix) > option.MaxName {
			fail(option.Invalid(fmt.Errorf("the prefix has %d bytes, but no name has more than %d", len(prefix), option.MaxName)))
			return
		}
		if ctx.Err() != nil {
			fail(ctx.Err())
			return
		}
		keyPrefix := l.Key(prefix)
		for e, err := range scan(ctx, keyPrefix) {
			if err != nil {
				fail(err)
				return
			}
			if !e.Held || !e.Shortened && !strings.HasPrefix(e.Name, keyPrefix) {
				continue
			}
			e.Name, e.Holder = strings.TrimPrefix(e.Name, l.defaults.Prefix), printable(e.Holder)
			if !yield(e, nil) {
				return
			}
		}
	}
}

// CannotList is the result of List for a kind of Locker that cannot list. why also says what to use
// instead.
func CannotList(why string) iter.Seq2[fencelock.Entry, error] {
	return func(yield func(fencelock.Entry, error) bool) {
		yield(fencelock.Entry{}, unsupported{errors.New("fencelock: list: " + why)})
	}
}
