package backoff

import (
	"context"
	"time"
)

// AwaitConnection repeats f until ctx ends, as long as its error says that the server is full.
func AwaitConnection[T any](ctx context.Context, isFull func(error) bool, f func() (T, error)) (T, error) {
	pauses := Backoff{Min: 50 * time.Millisecond, Max: time.Second, Jitter: Half}
	for {
		if result, err := f(); !isFull(err) || pauses.Sleep(ctx) != nil {
			return result, err
		}
	}
}
