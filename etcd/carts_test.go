package etcd_test

import (
	"testing"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

func TestOverlappingCarts(t *testing.T) {
	t.Parallel()
	server, prefix := testserver.SharedEtcd(t), fencelock.Prefix(testserver.Prefix(t))
	testlock.OverlappingCarts(t, func() fencelock.Locker { return open(t, one(server), prefix) })
}
