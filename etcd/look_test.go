package etcd_test

import (
	"testing"

	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

func TestALookSkipsHeldLocks(t *testing.T) {
	t.Parallel()
	addrs := one(testserver.SharedEtcd(t))
	testlock.SkipsHeld(t, open(t, addrs), open(t, addrs), testserver.Prefix(t))
}
