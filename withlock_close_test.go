package fencelock_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/elect"
	"github.com/fencelock/fencelock/groupcommit"
	"github.com/fencelock/fencelock/mem"
)

// stopSlowly returns a job that needs d to stop once its ctx has ended.
func stopSlowly(d time.Duration) func(context.Context, fencelock.Token) error {
	return func(ctx context.Context, _ fencelock.Token) error {
		<-ctx.Done()
		time.Sleep(d)
		return ctx.Err()
	}
}

// inBackground returns the channel for the result of call, once call is blocked.
func inBackground(call func() error) <-chan error {
	result := make(chan error, 1)
	go func() { result <- call() }()
	synctest.Wait()
	return result
}

func within(t *testing.T, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

func TestCloseWaitsForEveryCallThatRunsAFunction(t *testing.T) {
	const lastStep = 10 * time.Minute // many TTLs
	job := stopSlowly(lastStep)
	calls := map[string]struct {
		run  func(context.Context, fencelock.Locker) error
		want error
	}{
		"WithLock": {func(ctx context.Context, l fencelock.Locker) error {
			return fencelock.WithLock(ctx, l, "a", job)
		}, fencelock.ErrLost},
		"WithLock through a wrapper": {func(ctx context.Context, l fencelock.Locker) error {
			return fencelock.WithLock(ctx, struct{ fencelock.Locker }{l}, "a", job)
		}, fencelock.ErrLost},
		"WithLock with Shared": {func(ctx context.Context, l fencelock.Locker) error {
			return fencelock.WithLock(ctx, l, "a", job, fencelock.Shared())
		}, fencelock.ErrLost},
		"WithLocks": {func(ctx context.Context, l fencelock.Locker) error {
			return fencelock.WithLocks(ctx, l, []string{"0", "1", "a", "b"},
				func(ctx context.Context, _ []fencelock.Token) error { return job(ctx, 0) })
		}, fencelock.ErrLost},
		"elect": {func(ctx context.Context, l fencelock.Locker) error {
			return elect.New(l, "a").Run(ctx, job)
		}, fencelock.ErrClosed},
		"groupcommit": {func(ctx context.Context, l fencelock.Locker) error {
			type call = groupcommit.Call[int, int]
			queue := groupcommit.New(func(ctx context.Context, key string, _ func() ([]*call, error)) error {
				return fencelock.WithLock(ctx, l, key, job)
			}, groupcommit.Config{})
			_, err := queue.Do(ctx, "a", 1)
			return err
		}, fencelock.ErrLost},
	}
	for name, call := range calls {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server, start := mem.NewServer(), time.Now()
				locker, other := newLocker(server), newLocker(server)
				result := inBackground(func() error { return call.run(t.Context(), locker) })
				var nextBegan time.Duration
				next := inBackground(func() error {
					return fencelock.WithLock(t.Context(), other, "a", func(context.Context, fencelock.Token) error {
						nextBegan = time.Since(start)
						return nil
					})
				})

				require.NoError(t, locker.Close(within(t, time.Hour)))
				require.Equal(t, lastStep, time.Since(start))
				require.NoError(t, <-next)
				require.GreaterOrEqual(t, nextBegan, lastStep)
				require.Less(t, nextBegan, lastStep+time.Second)
				err := <-result
				require.ErrorIs(t, err, call.want)
				require.NotErrorIs(t, err, context.Canceled)
				time.Sleep(time.Second) // groupcommit pauses after a failure
			})
		})
	}
}

// The function may have stopped early, so the caller must not take its nil for a success.
func TestAFunctionThatCloseHasCancelledReportsALoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var events []fencelock.EventKind
		locker := newLocker(mem.NewServer(), fencelock.Observe(func(_ context.Context, e fencelock.Event) {
			events = append(events, e.Kind)
		}))
		result := inBackground(func() error {
			return fencelock.WithLock(t.Context(), locker, "a", func(ctx context.Context, token fencelock.Token) error {
				_ = stopSlowly(time.Minute)(ctx, token)
				return nil
			})
		})
		require.NoError(t, locker.Close(within(t, time.Hour)))
		var lost *fencelock.LostError
		require.ErrorAs(t, <-result, &lost)
		require.Equal(t, fencelock.Closed, lost.Reason)
		require.True(t, lost.Finished)
		require.Equal(t, []fencelock.EventKind{fencelock.EventAcquire, fencelock.EventLose}, events)
	})
}

func TestMinHoldOutlastsACloseDuringTheJob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := mem.NewServer()
		locker := newLocker(server)
		result := inBackground(func() error {
			return fencelock.WithLock(t.Context(), locker, "a", stopSlowly(time.Second), fencelock.MinHold(time.Hour))
		})
		require.NoError(t, locker.Close(t.Context()))
		require.ErrorIs(t, <-result, fencelock.ErrLost)
		time.Sleep(59 * time.Minute)
		require.NotEmpty(t, server.Held())
		time.Sleep(time.Minute)
		require.Empty(t, server.Held())
	})
}

func TestCloseStopsWaitingForAFunctionWhoseLockIsReallyLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, start := mem.NewServer(), time.Now()
		locker := newLocker(server)
		result := inBackground(func() error { return fencelock.WithLock(t.Context(), locker, "a", stopSlowly(time.Hour)) })
		time.AfterFunc(time.Second, func() { server.Expire("a") })
		require.NoError(t, locker.Close(within(t, 2*time.Hour)))
		require.Less(t, time.Since(start), time.Minute)
		require.ErrorIs(t, <-result, fencelock.ErrLost)
	})
}

func TestCloseWithoutADeadlineDoesNotWaitForItsOwnCallerForever(t *testing.T) {
	const limit = 30 * time.Second
	t.Run("in the function", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			server, start := mem.NewServer(), time.Now()
			locker := newLocker(server, fencelock.TTL(time.Hour))
			err := fencelock.WithLock(t.Context(), locker, "a", func(context.Context, fencelock.Token) error {
				err := locker.Close(context.Background())
				require.NotEmpty(t, server.Held())
				return err
			})
			require.ErrorContains(t, err, "still running")
			require.Equal(t, limit, time.Since(start))
			require.Empty(t, server.Held())
			require.NoError(t, locker.Close(t.Context()))
		})
	})
	t.Run("in an observer", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			server, closed := mem.NewServer(), make(chan error, 1)
			var locker *mem.Locker
			locker = newLocker(server, fencelock.Observe(func(ctx context.Context, e fencelock.Event) {
				if e.Kind == fencelock.EventAcquire {
					closed <- locker.Close(ctx)
				}
			}))
			err := fencelock.WithLock(t.Context(), locker, "a", stopSlowly(time.Second))
			require.ErrorIs(t, err, fencelock.ErrLost)
			require.Empty(t, server.Held())
			require.ErrorContains(t, <-closed, "the observer has not seen all events")
			require.NoError(t, locker.Close(t.Context()))
		})
	})
}

// The release passes the lock on, and Close can come before its new holder has woken up.
func TestCloseDoesNotWaitForAFunctionThatNeverBegins(t *testing.T) {
	for range 100 {
		synctest.Test(t, func(t *testing.T) {
			locker := newLocker(mem.NewServer())
			lock, err := locker.Acquire(t.Context(), "a")
			require.NoError(t, err)
			inBackground(func() error { return fencelock.WithLock(t.Context(), locker, "a", noWork) })
			require.NoError(t, lock.Release(t.Context()))
			require.NoError(t, locker.Close(t.Context()))
		})
	}
}

func TestCloseEndsWithLocksThatStillWaitsForAName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, start := mem.NewServer(), time.Now()
		locker, other := newLocker(server), newLocker(server)
		_, err := other.Acquire(t.Context(), "b")
		require.NoError(t, err)
		result := inBackground(func() error {
			return fencelock.WithLocks(t.Context(), locker, []string{"a", "b"},
				func(context.Context, []fencelock.Token) error { return nil }, fencelock.MinHold(time.Hour))
		})
		require.NoError(t, locker.Close(t.Context()))
		require.Zero(t, time.Since(start))
		require.ErrorIs(t, <-result, fencelock.ErrClosed)
		require.Equal(t, []string{"b"}, server.Held())
		require.NoError(t, other.Close(t.Context()))
	})
}

func TestASilentServerDelaysWithLocksForFiveSecondsAfterClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, start := mem.NewServer(), time.Now()
		locker := newLocker(server, fencelock.TTL(time.Hour))
		var names []string
		for i := range 50 {
			names = append(names, fmt.Sprint(i))
		}
		err := fencelock.WithLocks(t.Context(), struct{ fencelock.Locker }{locker}, names,
			func(ctx context.Context, _ []fencelock.Token) error {
				server.Pause()
				return locker.Close(ctx)
			})
		took := time.Since(start)
		server.Resume()
		require.NoError(t, locker.Close(t.Context()))
		require.ErrorIs(t, err, fencelock.ErrLost)
		require.Equal(t, 5*time.Second, took)
		require.Empty(t, server.Held())
	})
}

// WithLocks leaves the releases to the background after 5 seconds. In turn, these would take minutes.
func TestCloseDoesNotTakeTheQueuedReleasesOfWithLocksForAJob(t *testing.T) {
	for name, closesFirst := range map[string]bool{"after WithLocks": false, "during the function": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server := mem.NewServer()
				locker := newLocker(server, fencelock.TTL(time.Hour))
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				result := inBackground(func() error {
					return fencelock.WithLocks(ctx, struct{ fencelock.Locker }{locker}, numberedNames(1000),
						func(ctx context.Context, _ []fencelock.Token) error { return stopSlowly(0)(ctx, 0) })
				})
				locker.Link().Delay(100 * time.Millisecond)
				if !closesFirst {
					cancel()
					require.ErrorIs(t, <-result, context.Canceled)
				}

				err := locker.Close(within(t, 20*time.Second))
				held := len(server.Held())
				time.Sleep(time.Hour) // for the goroutines that a failure would leave
				require.NoError(t, err)
				require.Zero(t, held)
				if closesFirst {
					require.ErrorIs(t, <-result, fencelock.ErrLost)
				}
			})
		})
	}
}
