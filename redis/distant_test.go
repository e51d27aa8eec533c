package redis_test

import (
	"testing"

	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

func TestADistantClientIsServedBesideABusyName(t *testing.T) {
	t.Parallel()
	s := testserver.StartRedis(t)
	link := testserver.Link{Proxy: testserver.NewProxy(t, s.Addr())}
	testlock.Distant{
		Near:  func() testlock.Member { return open(t, dial(t, s.Addr())) },
		Far:   open(t, dial(t, link.Addr())),
		Delay: link.Delay,
	}.Run(t)
}
