package schedule_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
)

// In Helsinki, 03:00 is skipped in spring and repeated in autumn.
func TestTheExampleRunsOnceADayThroughBothChangesOfTheClock(t *testing.T) {
	for _, name := range []string{"Europe/Berlin", "Europe/Helsinki", "America/New_York"} {
		zone, err := time.LoadLocation(name)
		require.NoError(t, err)
		start := time.Date(2027, time.March, 1, 12, 0, 0, 0, zone)
		for range 2 {
			_, change := start.ZoneBounds()
			year, month, day := change.Date()
			start = time.Date(year, month, day-3, 12, 0, 0, 0, zone)
			end := start.AddDate(0, 0, 6)
			runs := nightsBetween(t, start, end)
			require.Len(t, runs, 6, "%s around %v", name, change)
			for i, run := range runs {
				date := start.AddDate(0, 0, i+1).Format(time.DateOnly)
				want := date + " 03:00:00"
				if name == "Europe/Helsinki" && date == "2027-03-28" {
					want = date + " 04:00:00"
				}
				require.Equal(t, want, run.In(zone).Format(time.DateTime), name)
			}
			start = end
		}
	}
}

// nightsBetween runs the example on three replicas, and returns the times at which its job began.
func nightsBetween(t *testing.T, start, end time.Time) (runs []time.Time) {
	inFleet(t, 24*time.Hour, func(f *fleet) {
		time.Sleep(time.Until(start))
		ctx, stop := context.WithDeadline(f.t.Context(), end)
		defer stop()
		job := func(_ context.Context, slot time.Time, _ fencelock.Token) error {
			assert.WithinDuration(t, slot, time.Now(), 0)
			f.mu.Lock()
			defer f.mu.Unlock()
			runs = append(runs, slot)
			return nil
		}
		var all sync.WaitGroup
		for range 3 {
			l := f.replica()
			all.Go(func() { eachNight(ctx, l, start.Location(), job) })
		}
		all.Wait()
		require.WithinDuration(t, end, time.Now(), 0, "a shutdown does not wait for the next night")
	})
	return runs
}
