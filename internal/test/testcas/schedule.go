package testcas

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/cas"
)

// MinHoldGap is how far below the period of a job the documentation tells users to keep MinHold.
const MinHoldGap = 7 * time.Second

// RunEveryPeriod checks that a job with Wait(0) and MinHold skips none of three runs. Each run has
// a new Locker, as a process that cron starts does.
func RunEveryPeriod(t *testing.T, name string, period time.Duration, open func() *cas.Locker) {
	job := func(context.Context, fencelock.Token) error { return nil }
	ticker := time.NewTicker(period)
	defer ticker.Stop()
	for run := range 3 {
		if run > 0 {
			<-ticker.C
		}
		l := open()
		err := fencelock.WithLock(t.Context(), l, name, job, fencelock.Wait(0), fencelock.MinHold(period-MinHoldGap))
		require.NoError(t, err, "run %d", run+1)
		require.NoError(t, l.Close(t.Context()))
	}
}
