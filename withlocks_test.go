package fencelock_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/mem"
)

func nothing(context.Context, []fencelock.Token) error { return nil }

func TestWithLocksPassesTheTokensInTheOrderOfTheNames(t *testing.T) {
	server := mem.NewServer()
	locker := newLocker(server)
	names := []string{"c", "a", "b"}
	failed := errors.New("failed")
	err := fencelock.WithLocks(t.Context(), locker, names, func(ctx context.Context, tokens []fencelock.Token) error {
		require.Equal(t, []string{"a", "b", "c"}, server.Held())
		for i, name := range names {
			status, err := locker.Status(ctx, name)
			require.NoError(t, err)
			require.Equal(t, status.Token, tokens[i], name)
		}
		return failed
	})
	require.ErrorIs(t, err, failed)
	require.Empty(t, server.Held())
}

func TestWithLocksRefusesBadInputBeforeAnythingIsSent(t *testing.T) {
	server := mem.NewServer()
	server.Fail(errors.New("a request was sent"))
	locker := newLocker(server)
	for want, names := range map[string][]string{
		"there are no names":            {},
		`the name "a" is given twice`:   {"a", "b", "a"},
		"the name of the lock is empty": {"a", ""},
		"8193 bytes":                    {"a", strings.Repeat("x", 8193)},
	} {
		require.ErrorContains(t, fencelock.WithLocks(t.Context(), locker, names, nothing), want)
	}
	require.ErrorContains(t, fencelock.WithLocks(t.Context(), nil, []string{"a"}, nothing), "the Locker is nil")
	require.ErrorContains(t, fencelock.WithLocks(t.Context(), locker, []string{"a"}, nil), "the function is nil")
	for want, opt := range map[string]fencelock.Option{
		"option 0 is nil":         nil,
		"option Wait(-1s)":        fencelock.Wait(-time.Second),
		"option Wait(3ns)":        fencelock.Wait(3),
		"option Prefix(\"x\") is": fencelock.Prefix("x"),
	} {
		require.ErrorContains(t, fencelock.WithLocks(t.Context(), locker, []string{"a", "b"}, nothing, opt), want)
	}

	server.Fail(nil)
	err := fencelock.WithLock(t.Context(), locker, "b", func(ctx context.Context, _ fencelock.Token) error {
		server.Fail(errors.New("a request was sent"))
		defer server.Fail(nil)
		return fencelock.WithLocks(ctx, locker, []string{"a", "b"}, nothing)
	})
	require.ErrorContains(t, err, `"b" is called inside another WithLock for the same lock`)
}

func TestWaitLimitsTheTotalWaitForAllNames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := mem.NewServer()
		for name, locker := range map[string]*mem.Locker{
			"given to the call": newLocker(server), "given to New": newLocker(server, fencelock.Wait(10*time.Second)),
		} {
			var opts []fencelock.Option
			if name == "given to the call" {
				opts = append(opts, fencelock.Wait(10*time.Second))
			}
			server.Steal("a", 6*time.Second)
			server.Steal("b", time.Minute)
			start := time.Now()
			err := fencelock.WithLocks(t.Context(), locker, []string{"a", "b"}, nothing, opts...)
			require.ErrorIs(t, err, fencelock.ErrHeld, name)
			require.ErrorContains(t, err, `"b"`)
			require.InDelta(t, 10, time.Since(start).Seconds(), 0.01, name)
			synctest.Wait()
			require.Equal(t, []string{"b"}, server.Held())

			start = time.Now()
			require.ErrorIs(t, fencelock.WithLocks(t.Context(), locker, []string{"a", "b"}, nothing, fencelock.Wait(0)), fencelock.ErrHeld)
			require.Zero(t, time.Since(start))
		}
	})
}

// The function was not called, so the error must not make the caller look for work that was half done. Nor does somebody
// else do the work.
func TestWithLocksStopsWaitingIfItLosesALock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := mem.NewServer()
		locker := newLocker(server)
		server.Steal("c", time.Hour)
		for _, lost := range []string{"a", "b"} {
			result := make(chan error)
			go func() { result <- fencelock.WithLocks(t.Context(), locker, []string{"a", "b", "c"}, nothing) }()
			synctest.Wait()
			server.Expire(lost)
			start := time.Now()
			err := <-result
			require.Less(t, time.Since(start), 11*time.Second, "at the next renewal")
			require.ErrorContains(t, err, `did not call the function: "`+lost+`"`)
			for _, wrong := range []error{fencelock.ErrLost, fencelock.ErrHeld, context.Canceled} {
				require.NotErrorIs(t, err, wrong)
			}
			synctest.Wait()
			require.Equal(t, []string{"c"}, server.Held())
		}
	})
}

// If the caller's own ctx ends, the error says so, even if a lock was lost as well.
func TestWithLocksReturnsTheErrorOfTheCallersContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := mem.NewServer()
		locker := newLocker(server)
		server.Steal("b", time.Hour)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		time.AfterFunc(time.Second/2, func() { server.Expire("a") }) // only the release notices it
		err := fencelock.WithLocks(ctx, locker, []string{"a", "b"}, nothing)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorIs(t, err, fencelock.ErrHeld)
		require.NotErrorIs(t, err, fencelock.ErrLost)
	})
}

// If all locks are lost at once, the caller must still learn that the work is done.
func TestWithLocksSaysThatTheFunctionHadFinished(t *testing.T) {
	for _, expired := range [][]string{{"a"}, {"b"}, {"a", "b"}} {
		server := mem.NewServer()
		err := fencelock.WithLocks(t.Context(), newLocker(server), []string{"a", "b"}, func(context.Context, []fencelock.Token) error {
			for _, name := range expired {
				server.Expire(name)
			}
			return nil
		})
		var lost *fencelock.LostError
		require.ErrorAs(t, err, &lost)
		require.True(t, lost.Finished, "%v", expired)
		require.Contains(t, expired, lost.Name)
	}
}

func TestMinHoldKeepsOnlyLocksUnderWhichTheFunctionRan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := mem.NewServer()
		locker := newLocker(server)
		opts := []fencelock.Option{fencelock.Wait(0), fencelock.MinHold(time.Minute)}
		server.Steal("b", time.Second)
		require.ErrorIs(t, fencelock.WithLocks(t.Context(), locker, []string{"a", "b"}, nothing, opts...), fencelock.ErrHeld)
		require.Equal(t, []string{"b"}, server.Held())
		time.Sleep(time.Second)
		require.NoError(t, fencelock.WithLocks(t.Context(), locker, []string{"a", "b"}, nothing, opts...))
		require.Equal(t, []string{"a", "b"}, server.Held())
		time.Sleep(time.Minute)
		synctest.Wait()
		require.Empty(t, server.Held())
	})
}

// logging is a plain wrapper. It hides every method that Locker and Lock do not declare.
type logging struct{ fencelock.Locker }

func (l logging) Acquire(ctx context.Context, name string, opts ...fencelock.Option) (fencelock.Lock, error) {
	lock, err := l.Locker.Acquire(ctx, name, opts...)
	if err != nil {
		return nil, err
	}
	return struct{ fencelock.Lock }{lock}, nil
}

func TestMinHoldIsCancelledThroughAWrapper(t *testing.T) {
	server := mem.NewServer()
	server.Steal("c", time.Hour)
	err := fencelock.WithLocks(t.Context(), logging{newLocker(server)}, []string{"a", "b", "c"}, nothing,
		fencelock.Wait(0), fencelock.MinHold(time.Hour))
	require.ErrorIs(t, err, fencelock.ErrHeld)
	require.Equal(t, []string{"c"}, server.Held())
}

// slow is a Locker whose caller is slow after each Acquire, for example on a busy machine.
type slow struct {
	fencelock.Locker
	after func()
}

func (s slow) Acquire(ctx context.Context, name string, opts ...fencelock.Option) (fencelock.Lock, error) {
	defer s.after()
	return s.Locker.Acquire(ctx, name, opts...)
}

func TestWithLocksDoesNotWaitForTheServerOnceItsTimeIsUsedUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := mem.NewServer()
		locker := newLocker(server)
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		start := time.Now()
		hang := sync.OnceFunc(func() {
			time.Sleep(time.Second)
			server.Pause()
		})
		err := fencelock.WithLocks(ctx, slow{locker, hang}, []string{"a", "b"}, nothing, fencelock.Wait(time.Second))
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Less(t, time.Since(start), 10*time.Second, "the wait, and one call to release the first name")
		server.Resume()
		require.NoError(t, locker.Close(t.Context()))
	})
}

// A ctx or a stack that grows with each name makes 10,000 names cost seconds.
func TestWithLocksNestsNothingForEachName(t *testing.T) {
	locker := newLocker(mem.NewServer())
	depths := func(names int) (contexts, frames int) {
		err := fencelock.WithLocks(t.Context(), locker, numberedNames(names), func(ctx context.Context, _ []fencelock.Token) error {
			contexts, frames = strings.Count(fmt.Sprint(ctx), ".With"), runtime.Callers(0, make([]uintptr, 1000))
			return nil
		})
		require.NoError(t, err)
		return contexts, frames
	}
	fewContexts, fewFrames := depths(2)
	manyContexts, manyFrames := depths(100)
	require.Positive(t, fewContexts)
	require.Equal(t, fewContexts, manyContexts)
	require.Equal(t, fewFrames, manyFrames)
}

func TestAFailedFunctionKeepsItsErrorBesideEachLoss(t *testing.T) {
	server, failed := mem.NewServer(), errors.New("failed")
	err := fencelock.WithLocks(t.Context(), newLocker(server), []string{"c", "b", "a"}, func(context.Context, []fencelock.Token) error {
		server.Expire("b")
		server.Expire("c")
		return failed
	})
	require.ErrorIs(t, err, failed)
	require.ErrorContains(t, err, `"c"`)
	var lost *fencelock.LostError
	require.ErrorAs(t, err, &lost)
	require.Equal(t, "b", lost.Name)
	require.False(t, lost.Finished)
}

func TestTheFunctionOfWithLocksIsInsideEachOfItsLocks(t *testing.T) {
	locker, names := newLocker(mem.NewServer()), []string{"a", "b", "c"}
	var inner context.Context
	err := fencelock.WithLock(t.Context(), locker, "outer", func(ctx context.Context, _ fencelock.Token) error {
		return fencelock.WithLocks(ctx, locker, names, func(ctx context.Context, _ []fencelock.Token) error {
			for _, name := range append(names, "outer") {
				require.ErrorContains(t, fencelock.WithLocks(ctx, locker, []string{name}, nothing), "for itself")
			}
			inner = ctx
			return nil
		})
	})
	require.NoError(t, err)
	require.ErrorIs(t, inner.Err(), context.Canceled)
}

// losingTheFirst grants "a", and loses that lock during the wait for another.
type losingTheFirst struct{ *foreign }

func (l losingTheFirst) Acquire(
	ctx context.Context, name string, _ ...fencelock.Option,
) (fencelock.Lock, error) {
	if name == "a" {
		return l.foreign, nil
	}
	l.err = fencelock.ErrLost
	close(l.lost)
	<-ctx.Done()
	return nil, ctx.Err()
}

func TestWithLocksStopsWaitingAfterABareErrLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locker := losingTheFirst{&foreign{lost: make(chan struct{})}}
		err := fencelock.WithLocks(t.Context(), locker, []string{"a", "b"}, nothing)
		require.ErrorContains(t, err, "did not call the function")
		require.NotErrorIs(t, err, fencelock.ErrLost)
	})
}
