package redlock

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
)

// withOwnToken replaces the nodes' tokens in a grant by one of the caller's token source. If it returns an error, the engine
// gives the lock back.
func (d *driver) withOwnToken(ctx context.Context, r lease.Request, g lease.Grant) (lease.Grant, error) {
	valid, cancel := context.WithDeadline(ctx, g.Since.Add(g.TTL))
	defer cancel()
	t, err := d.nextOwnToken(valid, strings.TrimPrefix(r.Key, d.prefix))
	switch {
	case ctx.Err() != nil:
		return g, ctx.Err()
	case valid.Err() != nil:
		return g, &fencelock.LostError{Reason: fencelock.Expired}
	case errors.Is(err, fencelock.ErrHeld) || errors.Is(err, fencelock.ErrLost):
		// The source may use locks itself. Neither the engine nor the caller must take its error for
		// an answer of our nodes.
		return g, errors.New("redlock: the token source failed: " + err.Error())
	case err != nil:
		return g, fmt.Errorf("redlock: the token source failed: %w", err)
	case t <= 0:
		return g, fmt.Errorf("redlock: the token source returned %d, but tokens are positive", t)
	case t <= r.Min:
		return g, fmt.Errorf("redlock: the token source returned %d, which is not above MinToken(%d): %w", t, r.Min, fencelock.ErrRegressed)
	}
	// If the lock was lost before the source issued the token, the next holder may have the lower one. That is impossible
	// if a majority still has the lock now.
	gs, errs := []lease.Grant{g}, make([]error, 1)
	if d.Renew(valid, []lease.Request{r}, gs, errs); errs[0] != nil {
		return g, fmt.Errorf("redlock: the nodes did not confirm the lock after the token source had issued token %d: %w", t, errs[0])
	}
	gs[0].First, gs[0].Last, gs[0].HolderMissing = t, t, false
	return gs[0], nil
}

// nextOwnToken asks the source. It returns when ctx ends, even if the source does not.
func (d *driver) nextOwnToken(ctx context.Context, name string) (fencelock.Token, error) {
	type answer struct {
		token fencelock.Token
		err   error
	}
	answers := make(chan answer, 1)
	go func() { // Close does not wait for a source that ignores ctx
		t, err := d.source.Next(ctx, name)
		answers <- answer{t, err}
	}()
	select {
	case a := <-answers:
		return a.token, a.err
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}
