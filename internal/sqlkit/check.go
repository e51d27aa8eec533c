package sqlkit

import (
	"context"
	"time"

	"github.com/fencelock/fencelock/internal/backoff"
)

// The trial of Check is small in SQL, because each contender may need a connection of its own, and a
// default server has only 100 or 151.
const (
	CheckSlots  = 4
	CheckRacers = 2
)

// AwaitConnection repeats f until ctx ends, as long as its error says that the server is full.
func AwaitConnection[T any](ctx context.Context, isFull func(error) bool, f func() (T, error)) (T, error) {
	pauses := backoff.Backoff{Min: 50 * time.Millisecond, Max: time.Second, Jitter: backoff.Half}
	for {
		if result, err := f(); !isFull(err) || pauses.Sleep(ctx) != nil {
			return result, err
		}
	}
}
