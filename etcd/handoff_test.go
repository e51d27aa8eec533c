package etcd_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/etcd"
	"github.com/fencelock/fencelock/internal/testlock"
	"github.com/fencelock/fencelock/internal/testserver"
)

// The server does not notify all waiters of a release.
func TestAReleaseWakesOneWaiter(t *testing.T) {
	t.Parallel()
	const waiters = 50
	e := testserver.StartEtcd(t)
	c := client(t, e.Addr())
	lock := acquire(t, open(t, one(e)), "n")
	var all []<-chan testlock.Result
	for range waiters {
		all = append(all, wants(t, c, open(t, one(e)), "n"))
	}
	eventually(t, func() bool { return watchers(t, e) >= 2*waiters }, "each has a watch, and one that keeps the stream open")
	requests := func() int { return received(e, "Txn") + received(e, "Range") }
	events, before := e.Metric("etcd_debugging_mvcc_events_total"), requests()
	for _, got := range all {
		release(t, lock)
		lock = receive(t, got)
	}
	events, sent := e.Metric("etcd_debugging_mvcc_events_total")-events, requests()-before
	release(t, lock)
	require.LessOrEqual(t, events, 2*waiters, "to the next one, and a few more on a busy machine")
	require.LessOrEqual(t, sent, 2*waiters+waiters/5, "a release, and a look; some may look once more on a busy machine")
	empty(t, c, "n")
}

// A watch from a revision that is there already would be served every 100 ms
// only. A busy machine needs more than one round to show that it is not.
func TestTheNextWaiterIsNotifiedAtOnce(t *testing.T) {
	e := testserver.SharedEtcd(t)
	c, name := client(t, e.Addr()), t.Name()
	turns := [2]*etcd.Locker{open(t, one(e)), open(t, one(e))}
	var median time.Duration
	for range 10 {
		var times []time.Duration
		lock := acquire(t, turns[0], name)
		for i := range 30 {
			got := wants(t, c, turns[1-i%2], name)
			start := time.Now()
			release(t, lock)
			lock = receive(t, got)
			times = append(times, time.Since(start))
		}
		release(t, lock)
		slices.Sort(times)
		if median = times[len(times)/2]; median < 30*time.Millisecond {
			return
		}
	}
	t.Fatalf("most hand-offs take longer than 30 ms, such as %v", median)
}
