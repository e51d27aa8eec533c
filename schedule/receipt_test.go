package schedule_test

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/schedule"
)

// everyUntil runs a new replica until late after slot.
func (f *fleet) everyUntil(slot int, late time.Duration) {
	ctx, stop := context.WithDeadline(f.t.Context(), f.due(slot).Add(late))
	defer stop()
	job := f.job(func(context.Context) error { return nil })
	require.NoError(f.t, schedule.Every(ctx, f.replica(), "report", f.period, job))
}

func TestTheNextWinnerReportsASlotWithoutAReplica(t *testing.T) {
	logged := captureLevel(t, slog.LevelWarn)
	inFleet(t, minute, func(f *fleet) {
		f.everyUntil(2, 30*second)
		f.sleepUntil(3, 30*second)
		f.everyUntil(5, 30*second)
		require.Equal(t, []int{1, 2, 4, 5}, f.ran)
	})
	require.Regexp(t, `^.*missing.*00:00:00.*\n.*missing.*00:03:00.*\n$`, logged.String())
}

func TestARestartAcrossASlotRunsItUnlessTheServerIsEmpty(t *testing.T) {
	for emptied, ran := range map[bool][]int{false: {1, 2}, true: {1}} {
		inFleet(t, minute, func(f *fleet) {
			f.everyUntil(2, -second)
			for _, name := range f.server.Held() {
				if emptied {
					f.server.Forget(name)
				}
			}
			f.sleepUntil(2, second)
			f.everyUntil(2, 30*second)
			require.Equal(t, ran, f.ran)
		})
	}
}
