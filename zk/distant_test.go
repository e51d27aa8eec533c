package zk_test

import (
	"testing"

	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

func TestADistantClientIsServedBesideABusyName(t *testing.T) {
	t.Parallel()
	s := testserver.SharedZooKeeper(t)
	link := testserver.Link{Proxy: testserver.NewProxy(t, s.Addr())}
	testlock.Distant{
		Near:  func() testlock.Member { return open(t, one(s)) },
		Far:   open(t, []string{link.Addr()}),
		Delay: link.Delay,
	}.Run(t)
}
