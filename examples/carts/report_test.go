package main

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/testlock"
	"github.com/fencelock/fencelock/mem"
)

// refusing is a Locker that answers each Acquire with the error of a function.
type refusing struct {
	fencelock.Locker
	answer func(context.Context) error
}

func (r refusing) Acquire(
	ctx context.Context, _ string, _ ...fencelock.Option,
) (fencelock.Lock, error) {
	return nil, r.answer(ctx)
}

// onTime is a due time that no stall of a test can make late.
func onTime() time.Time { return time.Now().Add(time.Hour) }

func TestAReplicaTriesToReportAtEachFullMinute(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		midnight := time.Now()
		time.Sleep(25 * time.Second)
		var attempts []time.Duration
		s := shop{locker: refusing{answer: func(context.Context) error {
			attempts = append(attempts, time.Since(midnight))
			time.Sleep(time.Second)
			return fencelock.ErrHeld
		}}}
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
		defer cancel()
		s.reportEachMinute(ctx)
		require.Equal(t, []time.Duration{time.Minute, 2 * time.Minute, 3 * time.Minute}, attempts)
	})
}

func TestOnlyTheFirstReplicaReports(t *testing.T) {
	t.Parallel()
	first, _ := openShop(t)
	second, server := first, mem.NewServer()
	first.locker, second.locker = memLocker(t, server), memLocker(t, server)
	require.NoError(t, first.report(t.Context(), onTime()))
	require.ErrorIs(t, second.report(t.Context(), onTime()), fencelock.ErrHeld)
}

func TestAReplicaDoesNotWaitForTheReportOfAnother(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server := mem.NewServer()
		testlock.Acquire(t, memLocker(t, server), "report")
		s, due := shop{locker: memLocker(t, server)}, time.Now()
		require.ErrorIs(t, s.report(t.Context(), due), fencelock.ErrHeld)
		require.Less(t, time.Since(due), time.Second)
	})
}

func TestALateReportDoesNotAskForTheLock(t *testing.T) {
	t.Parallel()
	s := shop{locker: refusing{answer: func(context.Context) error {
		t.Error("MinHold is over, so the report would run a second time")
		return fencelock.ErrHeld
	}}}
	require.Error(t, s.report(t.Context(), time.Now().Add(-30*time.Second)))
}

func TestAShutdownDoesNotCancelTheReport(t *testing.T) {
	t.Parallel()
	s, _ := openShop(t)
	ctx, shutDown := context.WithCancel(t.Context())
	shutDown()
	require.NoError(t, s.report(ctx, onTime()))
}

// Otherwise a silent database would delay a shutdown for the Locker's whole TTL.
func TestTheDeadlineOfTheReportCoversItsLock(t *testing.T) {
	t.Parallel()
	s := shop{locker: refusing{answer: func(ctx context.Context) error {
		_, hasDeadline := ctx.Deadline()
		require.True(t, hasDeadline)
		return fencelock.ErrHeld
	}}}
	require.ErrorIs(t, s.report(t.Context(), onTime()), fencelock.ErrHeld)
}
