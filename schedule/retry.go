package schedule

import (
	"context"
	"errors"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/backoff"
	"github.com/fencelock/fencelock/internal/option"
)

// retryable reports whether an attempt has failed in a way that a later one may not.
func retryable(err error) bool {
	return err != nil && !errors.Is(err, fencelock.ErrHeld) &&
		!errors.Is(err, fencelock.ErrClosed) && !option.IsInvalid(err)
}

// retry repeats attempt while its error is retryable. ctx must have a deadline.
func (s slot) retry(ctx context.Context, attempt func() error) error {
	for {
		if err := attempt(); !retryable(err) || s.pause(ctx) != nil {
			return err
		}
	}
}

// pause sleeps between two attempts, with jitter, so that the replicas do not ask together.
func (s slot) pause(ctx context.Context) error {
	longest := s.margin() / (2 * claimAttempts)
	return (&backoff.Backoff{Min: longest, Max: longest, Jitter: backoff.Full}).Sleep(ctx)
}
