package mem

import (
	"context"
	"errors"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/checkup"
	"github.com/fencelock/fencelock/internal/lease"
)

// Check tries the locks out through the Locker's [Link]. A Server has no settings, so there are
// only the findings of the trial: trial and latency. See [fencelock.Checker].
func (l *Locker) Check(ctx context.Context) ([]fencelock.Finding, error) {
	return l.engine.Check(ctx, lease.Checkup{
		Survey: func(ctx context.Context) (checkup.Report, error) {
			return roundTrip(ctx, l.driver, func(time.Time) (checkup.Report, error) { return checkup.Report{}, nil })
		},
		Interrupted: func(err error) bool { return errors.Is(err, errDisconnected) },
	})
}
