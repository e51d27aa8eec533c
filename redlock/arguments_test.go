package redlock

import (
	"testing"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testargs"
)

func TestArgumentsOfTheLockerMayBeReused(t *testing.T) {
	t.Parallel()
	nodes := start(t, 3)
	testargs.RunLocker(t, func(opts ...fencelock.Option) testargs.Locker {
		return dial(t, nodes.addrs(), opts...)
	})
}
