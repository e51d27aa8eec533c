package redis_test

import (
	"testing"

	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

func TestFleet(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	s := testserver.StartRedis(t)
	testlock.Fleet{
		Open:     func(t *testing.T) testlock.Member { return open(t, dial(t, s.Addr())) },
		Requests: func() int { return s.Calls("EVAL", "EVALSHA", "SUBSCRIBE") },
		PerGrant: 50,
	}.Run(t)
}
