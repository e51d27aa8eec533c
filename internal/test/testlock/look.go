package testlock

import (
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/option"
)

// NotHeld returns the names that a semaphore on l would try.
func NotHeld(t testing.TB, l fencelock.Locker, names ...string) []string {
	left, _, _ := option.LookOf(l)(Long(t), slices.Clone(names))
	return left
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
