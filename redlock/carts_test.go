package redlock

import (
	"testing"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/testlock"
)

func TestOverlappingCarts(t *testing.T) {
	t.Parallel()
	nodes := start(t, 3)
	testlock.OverlappingCarts(t, func() fencelock.Locker { return dialWithoutTimeouts(t, nodes.addrs()) })
}
