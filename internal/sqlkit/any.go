package sqlkit

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
)

// Any acquires the lock on one of names, whichever is free. free returns the index of the first name that is free at the
// moment, or -1, and try is TryAcquire. If somebody else takes a lock between the two calls, Any does not look at it again.
// So it makes at most len(names) rounds. If no lock is free, the error matches ErrHeld.
func Any(
	ctx context.Context, names []string,
	free func(ctx context.Context, names []string) (int, error),
	try func(ctx context.Context, name string) (fencelock.Lock, error),
) (fencelock.Lock, error) {
	if len(names) == 0 {
		return nil, errors.New("fencelock: TryAny: no names were given; pass at least one")
	}
	for _, name := range names {
		if err := lease.CheckName(name); err != nil {
			return nil, err
		}
	}
	left := slices.Clone(names)
	// Each caller uses another order. Otherwise all of them would compete for the first name.
	rand.Shuffle(len(left), func(i, j int) { left[i], left[j] = left[j], left[i] })
	for len(left) > 0 {
		i, err := free(ctx, left)
		if err != nil {
			return nil, fmt.Errorf("fencelock: try any of %d names: %w", len(names), err)
		}
		if i < 0 {
			break
		}
		lock, err := try(ctx, left[i])
		if err == nil || !errors.Is(err, fencelock.ErrHeld) {
			return lock, err
		}
		left = left[i+1:] // those before it were taken
	}
	return nil, fmt.Errorf("fencelock: none of %d names is free: %w", len(names), &fencelock.HeldError{Name: strings.Clone(names[0])})
}
