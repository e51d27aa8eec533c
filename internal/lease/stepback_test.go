package lease

import (
	"context"
	"errors"
	"math"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
)

// keepBusy lets four goroutines of l work under the lock "a" until stop is called. It returns for how
// long they have worked.
func keepBusy(t *testing.T, l *Locker, opts ...fencelock.Option) (stop func() time.Duration) {
	const work = 2 * time.Millisecond
	var over atomic.Bool
	var worked atomic.Int64
	var all sync.WaitGroup
	for range 4 {
		all.Go(func() {
			for !over.Load() {
				err := fencelock.WithLock(context.Background(), l, "a", func(context.Context, fencelock.Token) error {
					time.Sleep(work)
					worked.Add(int64(work))
					return nil
				}, opts...)
				if err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	stop = func() time.Duration {
		over.Store(true)
		all.Wait()
		return time.Duration(worked.Load())
	}
	t.Cleanup(func() { stop() })
	return stop
}

// lateWaking wakes waiters later than the holder can acquire the lock again.
type lateWaking struct{ waking }

func (s lateWaking) Wake(ctx context.Context, key string) (<-chan struct{}, error) {
	released, err := s.waking.Wake(ctx, key)
	late := make(chan struct{})
	go func() {
		select {
		case <-released:
			time.AfterFunc(3*time.Millisecond, func() { close(late) })
		case <-ctx.Done():
		}
	}()
	return late, err
}

// notWaking is a Waker whose server forbids subscriptions.
type notWaking struct{ *server }

func (notWaking) Wake(context.Context, string) (<-chan struct{}, error) {
	return nil, errors.New("no permission")
}

// notQueueing is a Queuer whose server forbids what the queue needs.
type notQueueing struct{ *server }

func (s notQueueing) Queue(ctx context.Context, r Request) (Grant, error) { return s.Try(ctx, r) }
func (notQueueing) CanQueue(context.Context) bool                         { return false }

func TestABusyProcessLetsOthersHaveTheLock(t *testing.T) {
	for name, driver := range map[string]func(*server) Driver{
		"polled":             func(s *server) Driver { return s },
		"woken late":         func(s *server) Driver { return lateWaking{waking{s, new(int)}} },
		"cannot wake":        func(s *server) Driver { return notWaking{s} },
		"cannot use a queue": func(s *server) Driver { return notQueueing{s} },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newServer()
				s.delay(50*time.Microsecond, 50*time.Microsecond)
				busy, other := newLocker(t, driver(s)), newLocker(t, driver(s))
				keepBusy(t, busy)
				for i := range 10 {
					time.Sleep(time.Duration(i+1) * 37 * time.Millisecond)
					free(t, acquire(t, other, "a", fencelock.Wait(800*time.Millisecond)))
				}
			})
		})
	}
}

func TestSteppingBackCostsABoundedShareOfTheTime(t *testing.T) {
	for name, c := range map[string]struct {
		driver func(*server) Driver
		share  float64
	}{
		"polled": {func(s *server) Driver { return s }, 0.6},
		"woken":  {func(s *server) Driver { return waking{s, new(int)} }, 0.85},
		"queued": {func(s *server) Driver { return queueing{s} }, 0.95},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newServer()
				s.delay(50*time.Microsecond, 50*time.Microsecond)
				stop := keepBusy(t, newLocker(t, c.driver(s)))
				time.Sleep(3 * time.Second) // of simulated time
				require.Greater(t, stop().Seconds()/3, c.share)
			})
		})
	}
}

// Nobody else wants the lock, so a waiter must not fail because its own process has stepped back.
func TestSteppingBackDoesNotUseUpAShortWait(t *testing.T) {
	bubble(t, func(t *testing.T, _ *server, l *Locker) {
		keepBusy(t, l, fencelock.Wait(100*time.Millisecond))
		time.Sleep(2 * time.Second)
	})
}

func TestTheLongestDurationsWork(t *testing.T) {
	const longest = time.Duration(math.MaxInt64)
	synctest.Test(t, func(t *testing.T) {
		s := newServer()
		opts := options(fencelock.TTL(longest), fencelock.Wait(longest), fencelock.Backoff(longest/2+1, longest))
		l, other := newLocker(t, s, opts...), newLocker(t, s, opts...)
		k := acquire(t, l, "a")
		next := acquireAsync(t.Context(), l, "a")
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		_, err := other.Acquire(ctx, "a")
		require.ErrorIs(t, err, fencelock.ErrHeld)
		require.LessOrEqual(t, s.count("try"), 3)
		require.Zero(t, s.count("renew"))
		require.NoError(t, k.Err())
		free(t, k)
		r := <-next
		require.NoError(t, r.err)
		free(t, r.k)
		require.Empty(t, s.holder("a"))
	})
}

// The last waiter can leave between a release and the start of the next attempt's goroutine.
func TestAnEntryWithoutWaitersDoesNotStepBack(t *testing.T) {
	bubble(t, func(t *testing.T, s *server, l *Locker) {
		start := time.Now()
		l.acquireLoop(t.Context(), &entry{justReleased: true}, false)
		require.Zero(t, time.Since(start))
		require.Zero(t, s.count("try"))
	})
}
