package testlock

import (
	"crypto/rand"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/option"
)

// LookOf makes an attempt for a name of its own, and returns the look that a semaphore on l would
// then use.
func LookOf(t testing.TB, l fencelock.Locker) func(names ...string) (free []string, answered bool) {
	var look option.Look
	var receipt option.Receipt
	learn := func(s *option.Set) { look, s.Receipt = s.Look, &receipt }
	if lock, err := l.TryAcquire(Long(t), rand.Text(), learn); err == nil {
		Release(t, lock)
	}
	require.Same(t, l, look.For)
	ctx := Long(t)
	return func(names ...string) ([]string, bool) { return look.Free(ctx, receipt.Scope, names) }
}

// NotHeld returns the names that a semaphore on l would try if all of its attempts were refused,
// in the given order.
func NotHeld(t testing.TB, l fencelock.Locker, names ...string) []string {
	look, held := LookOf(t, l), names
	for len(held) > 0 {
		free, _ := look(held...)
		if len(free) == 0 {
			break
		}
		held = without(held, free)
	}
	return without(names, held)
}

func without(names, some []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(n string) bool { return slices.Contains(some, n) })
}

// SkipsHeld checks that a look of l skips just the names that holder has or keeps.
func SkipsHeld(t *testing.T, holder, l fencelock.Locker, prefix string) {
	var names, free []string
	for i := range option.MaxLook {
		name := prefix + strconv.Itoa(i)
		names = append(names, name)
		switch i {
		case 1, option.MaxLook - 1: // never locked; the first begins like some that are
			free = append(free, name)
		case 40:
			Cycle(t, holder, name)
			free = append(free, name)
		case 41:
			Cycle(t, holder, name, fencelock.MinHold(time.Hour))
		default:
			Acquire(t, holder, name)
		}
	}
	require.Equal(t, free, NotHeld(t, l, names...))
	require.Empty(t, NotHeld(t, l, names[2:40]...))
}
