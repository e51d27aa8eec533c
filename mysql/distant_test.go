package mysql_test

import (
	"testing"

	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

func TestADistantClientIsServedBesideABusyName(t *testing.T) {
	t.Parallel()
	for name, style := range styles {
		t.Run(name, func(t *testing.T) {
			s := database(t)
			link := testserver.Link{Proxy: testserver.NewProxy(t, s.Addr())}
			testlock.Distant{
				Near:  func() testlock.Member { return open(t, style, dial(t, s.DSN())) },
				Far:   open(t, style, dial(t, s.Via(link.Addr()))),
				Delay: link.Delay,
			}.Run(t)
		})
	}
}
