package gocronlock_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/gocronlock"
	"github.com/fencelock/fencelock/mem"
)

// Shutdown gives up on a job after 10 s, and the program then closes its Locker.
func TestCloseKeepsTheLockUntilTheJobHasReturned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const jobTime = 10 * time.Minute // many TTLs
		server := mem.NewServer()
		locker, err := mem.New(server)
		require.NoError(t, err)
		s, err := gocron.NewScheduler(gocron.WithDistributedLocker(gocronlock.Locker(locker, time.Minute)))
		require.NoError(t, err)
		_, err = s.NewJob(gocron.OneTimeJob(gocron.OneTimeJobStartImmediately()),
			gocron.NewTask(func() { time.Sleep(jobTime) }), gocron.WithName("report"))
		require.NoError(t, err)
		began := time.Now()
		s.Start()
		time.Sleep(time.Second)
		require.ErrorIs(t, s.Shutdown(), gocron.ErrStopJobsTimedOut)

		soon, cancel := context.WithTimeout(t.Context(), jobTime/2)
		defer cancel()
		require.ErrorIs(t, locker.Close(soon), context.DeadlineExceeded)
		require.Equal(t, []string{"report"}, server.Held())

		late, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		require.NoError(t, locker.Close(late))
		require.Equal(t, jobTime, time.Since(began))
		require.Empty(t, server.Held())
	})
}
