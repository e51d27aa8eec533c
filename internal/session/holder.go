package session

import (
	"context"
	"sync"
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
	var asking sync.WaitGroup
	asking.Go(func() {
		pauses := backoff.Backoff{Min: firstHolderCheck, Max: longestHolderPause}
		for pauses.Sleep(ctx) == nil {
			if holder, err := d.HolderOf(ctx, r.Key); err == nil {
				r.HeldBy(holder)
			}
		}
	})
	return func() {
		cancel()
		asking.Wait()
	}
}
