package zk_test

import (
	"testing"

	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

func TestFleet(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	z := testserver.StartZooKeeper(t)
	testlock.Fleet{
		Open:     func(t *testing.T) testlock.Member { return open(t, []string{z.Addr()}) },
		Requests: func() int { return metric(z, "zk_packets_received") },
		PerGrant: 50,
	}.Run(t)
}
