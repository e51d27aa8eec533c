package s3_test

import (
	"testing"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/s3"
)

func TestLocksOutlastASlowSpell(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	const ttl = 45 * time.Second
	b := fakeBucket(t)
	link := testserver.Link{Proxy: testserver.NewProxy(t, b.addr)}
	l, err := s3.New(newClient(link.Addr(), newTransport(t)), b.name, dir, fencelock.TTL(ttl))
	testlock.SlowSpell{Locker: testlock.Open(t, l, err), TTL: ttl, Delay: link.Delay}.Run(t)
}
