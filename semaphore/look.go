package semaphore

import (
	"context"
	"errors"
	"iter"
	"slices"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/option"
)

// tryEach calls try for the given slots, one after the other, until it gets one. Its error matches ErrHeld if all of
// them are taken.
func (w *waiter) tryEach(ctx context.Context, slots iter.Seq[int],
	try func(context.Context, string, ...fencelock.Option) (fencelock.Lock, error), opts []fencelock.Option,
) (fencelock.Lock, error) {
	for name := range w.candidates(ctx, slots) {
		if lock, err := try(ctx, name, opts...); !errors.Is(err, fencelock.ErrHeld) {
			return lock, err
		}
	}
	return nil, &fencelock.HeldError{Name: w.name, Cause: ctx.Err()}
}

// candidates yields the names of the slots, each at most once, without those that a look has shown to
// be held.
func (w *waiter) candidates(ctx context.Context, slots iter.Seq[int]) iter.Seq[string] {
	return func(yield func(string) bool) {
		look := option.LookOf(w.locker)
		notHeld := func(names []string) []string {
			if look == nil {
				return names
			}
			left, answered, err := look(ctx, names)
			if w.answered = w.answered || answered; err != nil {
				look = nil // the attempts report what is wrong, if it concerns them
			}
			return left
		}
		var names []string
		flush := func() bool {
			// If others were quicker at the slots that looked free, more may have become free meanwhile.
			for {
				free := notHeld(slices.Clone(names))
				if len(free) == 0 {
					names = names[:0]
					return true
				}
				for _, name := range free {
					if !yield(name) {
						return false
					}
				}
				names = slices.DeleteFunc(names, func(name string) bool { return slices.Contains(free, name) })
			}
		}
		for i := range slots {
			names = append(names, slot(w.name, i))
			if (look == nil || len(names) == option.MaxLook) && !flush() {
				return
			}
		}
		flush()
	}
}
