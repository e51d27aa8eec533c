package sqlkit

import (
	"context"
	"time"

	"github.com/fencelock/fencelock/internal/backoff"
)

const (
	tries      = 30
	firstPause = time.Millisecond
	maxPause   = 50 * time.Millisecond
)

// Retry calls f until it succeeds, but at most 30 times. It stops earlier if ctx ends, or if again reports false for an error. The
// pauses between the calls have random lengths. Otherwise two transactions that were in conflict would be so again. Retry
// returns the last error of f, even if ctx has ended.
func Retry(ctx context.Context, again func(error) bool, f func() error) error {
	pauses := newBackoff()
	for n := 1; ; n++ {
		err := f()
		if err == nil || n == tries || !again(err) || pauses.Sleep(ctx) != nil {
			return err
		}
	}
}

func newBackoff() backoff.Backoff {
	return backoff.Backoff{Min: firstPause, Max: maxPause, Jitter: backoff.Full}
}
