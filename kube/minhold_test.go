package kube_test

import (
	"testing"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/cas"
	"github.com/fencelock/fencelock/internal/testcas"
)

func TestJobWithMinHoldRunsEveryPeriod(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	for kind, opts := range map[string][]fencelock.Option{"default": nil, "LocalExpiry": {cas.LocalExpiry()}} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			s := newSpace(t)
			testcas.RunEveryPeriod(t, s.known("job"), testcas.MinHoldGap+time.Second, func() *cas.Locker { return s.open(nil, opts...) })
		})
	}
}
