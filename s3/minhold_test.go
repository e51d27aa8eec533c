package s3_test

import (
	"testing"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/cas"
	"github.com/fencelock/fencelock/internal/test/testcas"
)

func TestJobWithMinHoldRunsEveryPeriod(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	for kind, opts := range map[string][]fencelock.Option{"default": nil, "LocalExpiry": {cas.LocalExpiry()}} {
		t.Run(kind, func(t *testing.T) {
			onEachServer(t, func(t *testing.T, b bucket) {
				testcas.RunEveryPeriod(t, b.known("job"), testcas.MinHoldGap+time.Second, func() *cas.Locker { return b.open(nil, opts...) })
			})
		})
	}
}
