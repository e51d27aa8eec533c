package sqlkit

import (
	"context"
	"errors"
	"math"

	"github.com/fencelock/fencelock"
)

// Counter is the counter of tokens of one name. It is read and set without locking its row.
type Counter interface {
	// Read returns the counter, or 0 if there is none, and the server's clock in microseconds.
	Read(ctx context.Context) (counter, now int64, err error)
	// Set durably changes the counter from old to new. It reports false if the counter was no longer old. If old is 0, there
	// may be no counter yet.
	Set(ctx context.Context, old, new int64) (bool, error)
}

// Optimistic returns the next token of c. It reads the counter, and sets it if nobody else has changed it in the meantime.
// Otherwise it tries again until ctx ends.
func Optimistic(ctx context.Context, c Counter) (fencelock.Token, error) {
	pauses := newBackoff()
	for {
		counter, now, err := c.Read(ctx)
		if err != nil {
			return 0, err
		}
		if counter == math.MaxInt64 {
			return 0, Exhausted(0)
		}
		next := max(counter+1, now)
		// After an error, the counter may have been set or not. The next call returns another token in both cases.
		if done, err := c.Set(ctx, counter, next); err != nil {
			return 0, err
		} else if done {
			return fencelock.Token(next), nil
		}
		if pauses.Sleep(ctx) != nil {
			return 0, errors.Join(errors.New("other processes took every token that this call tried to get; NewTokens is faster if many processes use one name"), ctx.Err())
		}
	}
}
