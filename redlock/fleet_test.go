package redlock

import (
	"testing"

	"github.com/fencelock/fencelock/internal/test/testlock"
)

func TestFleet(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	e := start(t, 3)
	testlock.Fleet{
		Open:     func(t *testing.T) testlock.Member { return dialWithoutTimeouts(t, e.addrs()) },
		Requests: func() int { return e[0].Calls("EVAL", "EVALSHA", "SUBSCRIBE") },
		PerGrant: 200,
	}.Run(t)
}
