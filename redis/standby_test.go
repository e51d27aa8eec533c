package redis_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// The package comment gives these figures.
func TestRequestsOfAStandby(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	const seconds = 20
	s := testserver.StartRedis(t)
	held := acquire(t, open(t, dial(t, s.Addr())), "leader", fencelock.TTL(time.Hour))
	standby := wants(t, s, open(t, dial(t, s.Addr())), "leader")
	monitor, began := s.Monitor(), time.Now()
	time.Sleep(seconds * time.Second) // the time over which we count
	var requests, inScripts float64
	for _, call := range monitor.Calls() {
		if call.From == "lua" {
			inScripts++
		} else {
			requests++
		}
	}
	took := time.Since(began).Seconds()
	t.Logf("each second: %.2f requests, and %.2f commands inside their scripts", requests/took, inScripts/took)
	require.NotZero(t, requests)
	require.Less(t, requests/took, 1.5)
	release(t, held)
	release(t, receive(t, standby))
}
