package session

import (
	"context"
	"time"

	"github.com/fencelock/fencelock/internal/backoff"
	"github.com/fencelock/fencelock/internal/lease"
)

// An attempt that waits asks who has the lock after the first of these times, so short waits need no further request. The
// holder may change, so it asks again, with pauses that double up to the second.
const (
	firstHolderCheck   = 200 * time.Millisecond
	longestHolderPause = 5 * time.Second
)

// reportHolder passes the description of the holder to r.HeldBy, until stop is called.
func (d *Driver) reportHolder(ctx context.Context, r lease.Request) (stop func()) {
	if d.HolderOf == nil {
		return func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	// A brief wait starts no goroutine, because the hand-over would have to wait for its end.
	first := time.AfterFunc(firstHolderCheck, func() {
		defer close(done)
		pauses := backoff.Backoff{Min: 2 * firstHolderCheck, Max: longestHolderPause}
		for err := ctx.Err(); err == nil; err = pauses.Sleep(ctx) {
			if holder, failure := d.HolderOf(ctx, r.Key); failure == nil {
				r.HeldBy(holder)
			}
		}
	})
	return func() {
		cancel()
		if !first.Stop() {
			<-done
		}
	}
}
