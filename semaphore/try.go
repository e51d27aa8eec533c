package semaphore

import (
	"context"
	"errors"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/option"
)

// acquireFunc is Acquire or TryAcquire of a Locker.
type acquireFunc func(context.Context, string, ...fencelock.Option) (fencelock.Lock, error)

// waiter is one call of Acquire or TryAcquire.
type waiter struct {
	*Semaphore
	name     string
	order    order              // of the slots, random
	opts     []fencelock.Option // the caller's
	acquire  acquireFunc        // makes an attempt
	attempts int                // so far

	// What the first attempt has learnt about the options of the call and of the Locker.
	limited  bool // by the option Wait
	limit    time.Duration
	fixedTTL bool
	look     option.Look // zero behind a wrapper
	scope    string      // for the look

	// A wait that has ended is reported as ErrHeld only if the server has answered. A slot that this
	// process has, asks for or releases is refused even in an outage, while all others may be free.
	answered bool
}

func (s *Semaphore) newWaiter(name string, opts []fencelock.Option, acquire acquireFunc) *waiter {
	name = strings.Clone(name) // errors keep it
	return &waiter{Semaphore: s, name: name, order: newOrder(s.n), opts: opts, acquire: acquire}
}

// try checks the slots until it gets one. Its error matches ErrHeld if all of them are taken.
func (w *waiter) try(ctx context.Context, slots iter.Seq[int]) (fencelock.Lock, error) {
	var group []string
	for i := range slots {
		group = append(group, slot(w.name, i))
		if w.mayLook() && len(group) < option.MaxLook {
			continue
		}
		if lock, err := w.tryGroup(ctx, group); !errors.Is(err, fencelock.ErrHeld) {
			return lock, err
		}
		group = group[:0]
	}
	return w.tryGroup(ctx, group)
}

// tryGroup is try for the slots of one look. If others were quicker at the slots that looked free,
// it looks at the rest again, because more may have become free meanwhile.
func (w *waiter) tryGroup(ctx context.Context, group []string) (fencelock.Lock, error) {
	for len(group) > 0 { // each pass takes at least one slot out
		free := w.candidates(ctx, group)
		if len(free) == 0 {
			break
		}
		if lock, err := w.attemptEach(ctx, free); !errors.Is(err, fencelock.ErrHeld) {
			return lock, err
		}
		tried := func(name string) bool { return slices.Contains(free, name) }
		group = slices.DeleteFunc(slices.Clone(group), tried) // free may be group itself
	}
	return nil, w.refusal(ctx)
}

func (w *waiter) mayLook() bool {
	return w.look.Free != nil && (w.look.After == nil || w.attempts >= w.look.After(w.n))
}

// candidates returns slots of group that are worth an attempt, and none only if all are held.
func (w *waiter) candidates(ctx context.Context, group []string) []string {
	if len(group) == 1 || !w.mayLook() { // for one slot, a look saves no request
		return group
	}
	free, answered := w.look.Free(ctx, w.scope, group)
	w.answered = w.answered || answered
	return free
}

// attemptEach asks for one slot after the other until it gets one.
func (w *waiter) attemptEach(ctx context.Context, names []string) (fencelock.Lock, error) {
	for _, name := range names {
		if lock, err := w.attempt(ctx, name); !errors.Is(err, fencelock.ErrHeld) {
			return lock, err
		}
	}
	return nil, w.refusal(ctx)
}

// attempt asks for a slot, and does not wait if it is taken. The Locker's Acquire repeats a request
// that was neither granted nor refused.
func (w *waiter) attempt(ctx context.Context, name string) (fencelock.Lock, error) {
	var receipt option.Receipt
	once := func(o *option.Set) {
		w.learn(o)
		o.Once, o.Receipt = true, &receipt
	}
	lock, err := w.acquire(ctx, name, append(slices.Clip(w.opts), once)...)
	w.attempts++
	if errors.Is(err, fencelock.ErrHeld) {
		w.scope, w.answered = receipt.Scope, w.answered || !receipt.RefusedHere
	}
	return lock, err
}

// learn notes the settings that an attempt has.
func (w *waiter) learn(o *option.Set) {
	w.limited, w.limit, w.fixedTTL = o.Given(option.Wait), o.Wait, o.Fixed(option.TTL)
	if o.Look.For == w.locker {
		w.look = o.Look
	}
}

// refusal has the caller's name, who does not know those of the slots and of the search lock.
func (w *waiter) refusal(ctx context.Context) error {
	return &fencelock.HeldError{Name: w.name, Cause: ctx.Err()}
}

func (w *waiter) names(slots iter.Seq[int]) (names []string) {
	for i := range slots {
		names = append(names, slot(w.name, i))
	}
	return names
}
