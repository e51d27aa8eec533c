package kube_test

import (
	"testing"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testargs"
)

func TestArgumentsOfTheLockerMayBeReused(t *testing.T) {
	t.Parallel()
	s := newSpace(t)
	testargs.RunLocker(t, func(opts ...fencelock.Option) testargs.Locker {
		return s.open(nil, opts...)
	})
}

func TestArgumentsOfTheFenceMayBeReused(t *testing.T) {
	t.Parallel()
	s, _ := newFenceSpace(t)
	s.Must("POST", s.configMaps(), "metadata: {name: "+testargs.Overwritten("plan")+"}")
	testargs.RunFence(t, "plan", s.fence(nil).Admit)
}
