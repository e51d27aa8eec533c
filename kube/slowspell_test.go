package kube_test

import (
	"testing"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/kube"
)

func TestLocksOutlastASlowSpell(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	const ttl = 45 * time.Second
	s := newSpace(t)
	link := testserver.Link{Proxy: testserver.NewProxy(t, s.Addr())}
	l, err := kube.New(s.Client(t, testserver.KubeUser), "https://"+link.Addr(), s.name, fencelock.TTL(ttl))
	testlock.SlowSpell{Locker: testlock.Open(t, l, err), TTL: ttl, Delay: link.Delay}.Run(t)
}
