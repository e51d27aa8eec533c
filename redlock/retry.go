package redlock

import (
	"context"
	"time"

	"github.com/fencelock/fencelock/internal/backoff"
	"github.com/fencelock/fencelock/internal/redisnode"
)

// pendingCall is a release that a node has not confirmed. Without a repetition, a node that was away for a moment would
// keep a lock that nobody has any more until its TTL ends.
type pendingCall struct {
	redisnode.Call
	until time.Time // then the lock has expired, and the call is of no use any more
}

const (
	maxPending    = 10_000 // more are dropped: what they would have released expires with its TTL
	retryBatch    = 256
	shortestRetry = 10 * time.Millisecond // the pause after a failure; it doubles each time
	longestRetry  = 250 * time.Millisecond
)

// retry repeats a call in the background until the node confirms it. One goroutine does that for all calls to the node,
// and only while there are some.
func (n *node) retry(c pendingCall) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(n.pending) >= maxPending || n.driver.life.Err() != nil {
		return
	}
	n.pending = append(n.pending, c)
	if !n.retrying {
		n.retrying = true
		n.Go(func() { n.retryLoop(n.driver.life) })
	}
}

// retryLoop ends when no call is left, or when ctx ends. While the node does not answer, it sends only one call at a time.
func (n *node) retryLoop(ctx context.Context) {
	pauses, size := backoff.Backoff{Min: shortestRetry, Max: longestRetry}, 1
	for ctx.Err() == nil {
		batch := n.takePending(size)
		if len(batch) == 0 {
			return
		}
		calls := make([]redisnode.Call, len(batch))
		for i, c := range batch {
			calls[i] = c.Call
		}
		timeout, cancel := context.WithTimeout(ctx, n.driver.timeout)
		results := n.run(timeout, calls...)
		cancel()
		var failed []pendingCall
		for i, res := range results {
			if isWorthRetrying(res.Err) {
				failed = append(failed, batch[i])
			}
		}
		if len(failed) == 0 {
			pauses.Reset()
			size = retryBatch
			continue
		}
		n.mu.Lock()
		n.pending = append(n.pending, failed...)
		n.mu.Unlock()
		_ = pauses.Sleep(ctx)
		size = 1
	}
}

// takePending takes out up to size calls that are still of use. If there are none, the loop has to end.
func (n *node) takePending(size int) (batch []pendingCall) {
	n.mu.Lock()
	defer n.mu.Unlock()
	now, taken := time.Now(), 0
	for _, c := range n.pending {
		if len(batch) == size {
			break
		}
		taken++
		if now.Before(c.until) {
			batch = append(batch, c)
		}
	}
	n.pending = n.pending[taken:]
	if len(batch) == 0 {
		n.pending, n.retrying = nil, false
	}
	return batch
}

// isWorthRetrying reports whether a call has failed and may succeed later.
func isWorthRetrying(err error) bool { return err != nil && !redisnode.IsFinal(err) }
