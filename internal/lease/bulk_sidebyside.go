package lease

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/option"
)

// tryLimit ends a try that gets no answer, for example from a shard that is frozen. Until then, the
// call holds later names that others could use.
const tryLimit = time.Second

// trySideBySide makes one call for each name that finds room. It returns the locks before the first
// call that fails, and gives back the others.
func (b *bulk) trySideBySide(
	ctx context.Context, names []string, settings option.Set,
) (_ []fencelock.Lock, asked int) {
	asked, done := b.locker.room.forSideBySide(len(names))
	defer done()
	if asked < 2 {
		return nil, 0
	}
	names = names[:asked]
	if !settings.Given(option.Wait) || settings.Wait > tryLimit {
		fencelock.Wait(tryLimit)(&settings)
	}
	settings.Once = true
	locks, errs := make([]fencelock.Lock, len(names)), make([]error, len(names))
	sideBySide(len(names), func(i int) {
		w := &waiter{ctx: ctx, settings: &settings, start: time.Now(), ownLimit: true}
		if errs[i] = b.locker.waitForLock(names[i], w); errs[i] == nil {
			locks[i] = w.lock
		}
	})
	for i, k := range locks {
		if k == nil || k.Err() != nil { // nobody has watched it while slower tries ran
			giveBack(ctx, locks[i:], errs[i:])
			locks = locks[:i]
			break
		}
	}
	for i, err := range errs {
		if err != nil {
			b.failed[names[i]] = err
		}
	}
	return locks, asked
}

// giveBack releases those of locks that are not nil. No work has run under them, so they have no
// MinHold, and their loss does not matter. It sets errs[i] if locks[i] may still be taken.
func giveBack(ctx context.Context, locks []fencelock.Lock, errs []error) {
	ctx, cancel := context.WithTimeout(option.CancelMinHold(context.WithoutCancel(ctx)), tryLimit)
	defer cancel()
	sideBySide(len(locks), func(i int) {
		if locks[i] == nil {
			return
		}
		if err := locks[i].Release(ctx); !errors.Is(err, fencelock.ErrLost) {
			errs[i] = err
		}
	})
}

// sideBySide calls f(0) to f(n-1) at the same time, and returns when all have returned. It calls
// f(0) in the caller's goroutine.
func sideBySide(n int, f func(i int)) {
	var others sync.WaitGroup
	defer others.Wait()
	for i := 1; i < n; i++ {
		others.Go(func() { f(i) })
	}
	f(0)
}
