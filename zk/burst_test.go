package zk_test

import (
	"testing"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// The last calls wait for their turn for longer than a request may go unanswered.
func TestABurstIsNotTakenForSilence(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	// Not parallel, because the bursts would slow down the server for tests with short TTLs.
	for name, opts := range map[string][]fencelock.Option{"Exclusive": nil, "Shared": {fencelock.Shared()}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := testserver.NewProxy(t, testserver.SharedZooKeeper(t).Addr())
			l := open(t, []string{p.Addr()}, fencelock.TTL(10*time.Second))
			acquire(t, l, t.Name()) // keeps the folder
			p.Delay(testserver.ToClient, 500*time.Millisecond, 0)
			failures := testlock.TryAtOnce(t, l, 1500, opts...)
			p.Delay(testserver.ToClient, 0, 0)
			if len(failures) > 0 {
				t.Errorf("%d calls have failed, the first with: %v", len(failures), failures[0])
			}
		})
	}
}
