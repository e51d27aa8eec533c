// Package semaphore lets a limited number of callers hold a name at the same time, for example to
// make at most 20 calls of a service at once.
//
//	calls := semaphore.New(locker, 20)
//	err := fencelock.WithLock(ctx, calls, "openai", ask)
//
// A [Semaphore] is a [fencelock.Locker], so everything that works with a lock works with it. With
// [fencelock.MinHold], it limits how often something happens. This makes at most 20 calls a minute:
//
//	err := fencelock.WithLock(ctx, calls, "openai", ask, fencelock.MinHold(time.Minute))
//
// WithLock refuses to be called inside another WithLock for the same Semaphore and name, even if a slot
// is free. Otherwise all holders could wait for a second slot, and nobody would ever get one.
//
// If one caller at a time is enough, use the Locker itself: a semaphore needs more requests.
//
// What can go wrong:
//
//   - A holder dies. Its slot stays taken until the [fencelock.TTL] is over, 30 seconds by default.
//   - A holder is paused for so long that its lock expires. Then there is one holder too many, until it
//     notices that. If the slots stand for things that are written to, fence the writes; see [Semaphore].
//   - Processes disagree on the number of slots. Then the greatest number among them applies.
package semaphore

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/option"
)

// Semaphore is a Locker that gives each name n slots. A slot is a lock of the Locker below. The slots of
// the name "api" are called "api/semaphore/0" and so on, and waiters also use "api/semaphore/search".
// Do not use these names for other locks.
//
// Each slot has its own tokens. If the slots stand for things that are written to, such as shards, use
// Acquire, and fence by [fencelock.Lock] Name, which is the name of the slot. The function of
// [fencelock.WithLock] does not learn that name. If the slots only limit how much happens at once,
// there is nothing to fence.
//
// A Semaphore is safe for concurrent use.
type Semaphore struct {
	locker fencelock.Locker
	n      int
}

var _ fencelock.Locker = (*Semaphore)(nil)

// New returns a Semaphore with n slots for each name. It sends no request.
func New(l fencelock.Locker, n int) *Semaphore { return &Semaphore{locker: l, n: n} }

// How a process waits. If it queued for all slots, 50 processes that wait for 20 slots would make 1,000
// queue entries. Instead, waiters queue for one lock, the search lock. Of those who wait, only its holder
// looks for a free slot: it checks all of them once, then waits in the queue of one slot, and now and then
// checks a few others. So each waiting process has one or two queue entries, and only one process polls.
//
// Each new caller first tries one random slot. If that slot is free, the caller overtakes those who wait.
// In return, it needs only one request as long as there are enough slots.
//
// The search lock only saves requests. If its holder loses it, another process looks for a slot as well,
// which does no harm.
const (
	searchTTL = 3 * time.Second // how long the others wait if the holder of the search lock dies
	minPause  = time.Millisecond
	maxPause  = 100 * time.Millisecond
	checks    = 3 // how many other slots are checked after each pause
)

// Acquire waits until a slot of name is free. See [fencelock.Locker]. The option
// [fencelock.Shared] is refused.
func (s *Semaphore) Acquire(ctx context.Context, name string, opts ...fencelock.Option) (fencelock.Lock, error) {
	if err := s.check(name, opts); err != nil {
		return nil, err
	}
	// once makes Acquire try a single time, and reads the Wait that was given to this call or to New of the
	// backend.
	var limited bool
	var wait time.Duration
	once := append(slices.Clip(opts), func(o *option.Set) {
		limited, wait = o.Given(option.Wait), o.Wait
		o.Once = true
	})
	start := time.Now()
	order := rand.Perm(s.n)
	lock, err := s.tryEach(ctx, name, order[:1], s.locker.Acquire, once)
	if !errors.Is(err, fencelock.ErrHeld) {
		return lock, err
	}
	if limited && wait == 0 {
		return s.tryEach(ctx, name, order[1:], s.locker.Acquire, once)
	}
	waitCtx := ctx
	if limited {
		var cancel context.CancelFunc
		waitCtx, cancel = context.WithDeadline(ctx, start.Add(wait))
		defer cancel()
	}
	lock, err = s.wait(waitCtx, name, order, opts, once)
	if err != nil && (waitCtx.Err() != nil || errors.Is(err, fencelock.ErrHeld)) {
		// The caller does not know the names of the slots and of the search lock.
		err = &fencelock.HeldError{Name: name, Cause: ctx.Err()}
	}
	return lock, err
}

// TryAcquire tries each slot of name once. See [fencelock.Locker].
func (s *Semaphore) TryAcquire(ctx context.Context, name string, opts ...fencelock.Option) (fencelock.Lock, error) {
	if err := s.check(name, opts); err != nil {
		return nil, err
	}
	return s.tryEach(ctx, name, rand.Perm(s.n), s.locker.TryAcquire, opts)
}

// check refuses what can never work.
func (s *Semaphore) check(name string, opts []fencelock.Option) error {
	switch {
	case s.locker == nil:
		return errors.New("fencelock: semaphore: the Locker is nil")
	case s.n < 1:
		return fmt.Errorf("fencelock: semaphore: %d slots are too few, at least 1 is needed", s.n)
	}
	var set option.Set
	for i, o := range opts {
		if o == nil {
			return fmt.Errorf("fencelock: semaphore: option %d is nil", i)
		}
		o(&set)
	}
	if err := set.Check(option.ForSemaphore); err != nil {
		return fmt.Errorf("fencelock: semaphore: %w", err)
	}
	return option.CheckName(name)
}

func slot(name string, i int) string { return fmt.Sprintf("%s/semaphore/%d", name, i) }

// tryEach calls try for the given slots, one after the other, until it gets one. Its error matches ErrHeld if all of
// them are taken.
func (s *Semaphore) tryEach(ctx context.Context, name string, slots []int,
	try func(context.Context, string, ...fencelock.Option) (fencelock.Lock, error), opts []fencelock.Option,
) (fencelock.Lock, error) {
	for _, i := range slots {
		if lock, err := try(ctx, slot(name, i), opts...); !errors.Is(err, fencelock.ErrHeld) {
			return lock, err
		}
	}
	return nil, &fencelock.HeldError{Name: name, Cause: ctx.Err()}
}

// wait waits for the search lock and then for a slot. ctx ends when the time set by Wait is over.
func (s *Semaphore) wait(ctx context.Context, name string, order []int, opts, once []fencelock.Option) (fencelock.Lock, error) {
	// The caller's options are not for the search lock. With MinHold, for example, it would hardly ever be free.
	search, err := s.locker.Acquire(ctx, name+"/semaphore/search", func(o *option.Set) {
		if !o.Fixed(option.TTL) { // otherwise the lock belongs to a session, whose TTL applies
			o.TTL = min(o.TTL, searchTTL)
			o.Give(option.TTL)
		}
		// ctx limits the wait. A Wait that was given to New could be shorter than that of the caller.
		o.Wait = math.MaxInt64
		o.Give(option.Wait)
	})
	if err != nil {
		return nil, err
	}
	defer release(ctx, search)
	lock, err := s.tryEach(ctx, name, order, s.locker.Acquire, once)
	if !errors.Is(err, fencelock.ErrHeld) {
		return lock, err
	}

	queueCtx, leaveQueue := context.WithCancel(ctx)
	defer leaveQueue()
	type result struct {
		lock fencelock.Lock
		err  error
	}
	queue := make(chan result, 1)
	go func() {
		lock, err := s.locker.Acquire(queueCtx, slot(name, order[0]), opts...)
		queue <- result{lock, err}
	}()
	others := order[1:]
	for pause := minPause; ; pause = min(2*pause, maxPause) {
		select {
		case r := <-queue:
			return r.lock, r.err
		case <-time.After(pause):
		}
		checked := min(checks, len(others))
		lock, err := s.tryEach(ctx, name, others[:checked], s.locker.Acquire, once)
		if errors.Is(err, fencelock.ErrHeld) {
			others = slices.Concat(others[checked:], others[:checked])
			continue
		}
		leaveQueue()
		r := <-queue
		switch {
		case r.err != nil: // because we have left the queue
			return lock, err
		case err != nil:
			return r.lock, nil
		}
		if unused, ok := r.lock.(interface{ CancelMinHold() }); ok {
			unused.CancelMinHold()
		}
		release(ctx, r.lock)
		return lock, nil
	}
}

// release gives up a lock without waiting for the server. If this fails, the lock expires.
func release(ctx context.Context, lock fencelock.Lock) {
	go lock.Release(context.WithoutCancel(ctx)) //nolint:errcheck // see above
}
