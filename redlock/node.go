package redlock

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/fencelock/fencelock/internal/redisnode"
)

// node is one of the servers. It notices when the server stops answering, so that nobody waits for it in vain and
// its calls do not pile up.
type node struct {
	*redisnode.Node
	driver *driver
	index  int

	mu          sync.Mutex
	inFlight    int           // calls that wait for an answer
	silentSince time.Time     // since when calls have been waiting without any answer; zero if the last one was answered
	lastEnd     time.Time     // when the last call ended
	pending     []pendingCall // see retry.go
	retrying    bool

	subscribing chan struct{} // capacity 1: held by the call that subscribes
	unsubscribe func()        // nil if not subscribed; protected by waiters.mu
}

// maxInFlight is how many calls may wait for a node that does not answer. At 4,000 locks per second, they would
// otherwise need 19,000 goroutines and 190 MB.
const maxInFlight = 256

var (
	errNoAnswer = errors.New("no answer in time")
	errTooMany  = errors.New("the node does not answer, and too many calls are waiting for it already")
)

// run makes calls at the same time. It returns when all have ended or when ctx ends.
func (n *node) run(ctx context.Context, calls ...redisnode.Call) []redisnode.Result {
	if n.isOverloaded() {
		results := make([]redisnode.Result, len(calls))
		for i := range results {
			results[i] = redisnode.Result{Err: errTooMany, Unsent: true}
		}
		return results
	}
	n.mu.Lock()
	n.inFlight++
	if n.silentSince.IsZero() || n.inFlight == 1 && time.Since(n.lastEnd) > n.driver.timeout { // it may be healthy again
		n.silentSince = time.Now()
	}
	n.mu.Unlock()
	results := n.RunAll(ctx, calls)
	n.mu.Lock()
	defer n.mu.Unlock()
	n.inFlight--
	n.lastEnd = time.Now()
	if hasAnswered(results) {
		n.silentSince = time.Time{}
		if n.inFlight > 0 {
			n.silentSince = time.Now()
		}
	}
	return results
}

func hasAnswered(results []redisnode.Result) bool {
	for _, r := range results {
		if r.Err == nil || redisnode.IsAnswer(r.Err) {
			return true
		}
	}
	return false
}

// isUnresponsive reports whether calls have been waiting for a while and the node has not answered any.
func (n *node) isUnresponsive() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return !n.silentSince.IsZero() && time.Since(n.silentSince) >= n.driver.timeout/10
}

// isOverloaded reports whether the node gets no more calls for now. If most nodes seem not to answer, the reason is probably
// this machine, which is busy, and then it is better to wait.
func (n *node) isOverloaded() bool {
	n.mu.Lock()
	full := n.inFlight >= maxInFlight
	n.mu.Unlock()
	if !full || !n.isUnresponsive() {
		return false
	}
	unresponsive := 0
	for _, other := range n.driver.nodes {
		if other.isUnresponsive() {
			unresponsive++
		}
	}
	return unresponsive < n.driver.quorum()
}

// String says which node this is.
func (n *node) String() string {
	if addr := n.Addr(); addr != "" {
		return fmt.Sprintf("node %d (%s)", n.index, addr)
	}
	return fmt.Sprintf("node %d", n.index)
}

// named adds to an error which node it comes from.
func (n *node) named(err error) error { return fmt.Errorf("%v: %w", n, err) }
