package semaphore

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/elect"
	"github.com/fencelock/fencelock/mem"
)

// A process may exit as soon as its cancelled call has returned, without Close.
func TestAProcessThatExitsLeavesNothing(t *testing.T) {
	const slotName = "a/semaphore/0"
	for name, wait := range map[string]func(context.Context, fencelock.Locker) error{
		"Semaphore": func(ctx context.Context, l fencelock.Locker) error {
			return fencelock.WithLock(ctx, New(l, 1), "a", nothing)
		},
		"Election": func(ctx context.Context, l fencelock.Locker) error {
			return elect.New(l, slotName).Run(ctx, nothing)
		},
		"WithLocks": func(ctx context.Context, l fencelock.Locker) error {
			return fencelock.WithLocks(ctx, l, []string{"a", slotName},
				func(context.Context, []fencelock.Token) error { return nil })
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server := mem.NewServer()
				other, l := open(t, server), open(t, server)
				taken := takeAll(t, New(other, 1))
				l.Link().Jitter(5 * time.Millisecond)
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				require.ErrorIs(t, wait(ctx, l), context.DeadlineExceeded)
				l.Link().Freeze()
				defer l.Link().Heal()

				releaseAll(t, taken)
				for _, lock := range []string{"a", slotName, "a/semaphore/search"} {
					status, err := other.Status(t.Context(), lock)
					require.NoError(t, err)
					require.False(t, status.Held, lock)
				}
			})
		})
	}
}

func TestAcquireReturnsInTimeIfTheCleanUpHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := mem.NewServer()
		takeAll(t, New(open(t, server), 3))
		l := open(t, server)
		ctx, cancel := context.WithCancel(t.Context())
		got := acquireAsync(ctx, New(l, 3))
		time.Sleep(time.Second)
		l.Link().Freeze()
		defer l.Link().Heal()
		time.Sleep(maxPause) // a poll hangs, too
		start := time.Now()
		cancel()
		require.ErrorIs(t, (<-got).err, context.Canceled)
		require.LessOrEqual(t, time.Since(start), 100*time.Millisecond)
	})
}

// lingering is a wrapper that adds MinHold to each lock, and whose releases take a moment.
type lingering struct{ fencelock.Locker }

func (l lingering) Acquire(ctx context.Context, name string, opts ...fencelock.Option) (fencelock.Lock, error) {
	lock, err := l.Locker.Acquire(ctx, name, append([]fencelock.Option{fencelock.MinHold(time.Hour)}, opts...)...)
	if err != nil {
		return nil, err
	}
	return hookedLock{lock, func() { time.Sleep(10 * time.Millisecond) }}, nil
}

func TestTheSearchLockIsFreeWhenACancelledAcquireReturns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := mem.NewServer()
		takeAll(t, New(open(t, server), 1))
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := New(lingering{open(t, server)}, 1).Acquire(ctx, "a")
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Equal(t, []string{slot("a", 0)}, server.Held())
	})
}
