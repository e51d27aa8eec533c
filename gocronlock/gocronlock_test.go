package gocronlock_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/google/uuid"
	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/elect"
	"github.com/fencelock/fencelock/gocronlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/mem"
	"github.com/fencelock/fencelock/redis"
)

func TestMain(m *testing.M) { testserver.Main(m) }

// Three replicas have a job every half second. Their clocks differ by 60 ms. The time is simulated.
func TestAJobRunsOncePerPeriod(t *testing.T) {
	const periods = 100
	for name, c := range map[string]struct {
		minHold time.Duration
		runs    int
	}{
		"with MinHold":    {300 * time.Millisecond, periods},
		"without MinHold": {0, 3 * periods}, // this is what gocron#841 reports
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server := mem.NewServer()
				var runs atomic.Int32
				var all []gocron.Scheduler
				for range 3 {
					locker, err := mem.New(server)
					require.NoError(t, err)
					s, err := gocron.NewScheduler(gocron.WithDistributedLocker(gocronlock.Locker(locker, c.minHold)))
					require.NoError(t, err)
					_, err = s.NewJob(gocron.DurationJob(500*time.Millisecond), gocron.NewTask(func() { runs.Add(1) }), gocron.WithName("report"))
					require.NoError(t, err)
					s.Start()
					all = append(all, s)
					time.Sleep(60 * time.Millisecond)
				}
				time.Sleep(periods * 500 * time.Millisecond)
				for _, s := range all {
					require.NoError(t, s.Shutdown())
				}
				require.EqualValues(t, c.runs, runs.Load())
				time.Sleep(time.Second)
				require.Empty(t, server.Held())
			})
		})
	}
}

// Three replicas start one after the other, and have a job every 10 s. The time is simulated.
func TestAnIntervalNeedsAMinHoldJustBelowItsPeriod(t *testing.T) {
	const period, periods = 10 * time.Second, 5
	const justBelow, wellBelow = period - time.Second/2, time.Second
	interval := gocron.DurationJob(period)
	for name, c := range map[string]struct {
		job            gocron.JobDefinition
		minHold, apart time.Duration
		runs           int
	}{
		"interval, just below":             {interval, justBelow, 2 * time.Second, periods},
		"interval, well below":             {interval, wellBelow, 2 * time.Second, 3 * periods},
		"interval, a turn in the gap":      {interval, justBelow, 4900 * time.Millisecond, periods + 1},
		"@every, just below":               {gocron.CronJob("@every 10s", false), justBelow, 2 * time.Second, periods},
		"@every, well below":               {gocron.CronJob("@every 10s", false), wellBelow, 2 * time.Second, 3 * periods},
		"by the wall clock, well below it": {gocron.CronJob("*/10 * * * * *", true), wellBelow, 2 * time.Second, periods},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server := mem.NewServer()
				runs := make(chan time.Time, 100)
				end := time.Now().Add((periods+1)*period - time.Millisecond)
				var all []gocron.Scheduler
				for range 3 {
					locker, err := mem.New(server)
					require.NoError(t, err)
					s, err := gocron.NewScheduler()
					require.NoError(t, err)
					_, err = s.NewJob(c.job, gocron.NewTask(func() { runs <- time.Now() }), gocron.WithName("report"),
						gocron.WithDistributedJobLocker(gocronlock.Locker(locker, c.minHold)))
					require.NoError(t, err)
					s.Start()
					all = append(all, s)
					time.Sleep(c.apart)
				}
				time.Sleep(time.Until(end))
				for _, s := range all {
					require.NoError(t, s.Shutdown())
				}
				time.Sleep(period)
				close(runs)
				require.Len(t, runs, c.runs)
				var last time.Time
				for run := range runs {
					require.GreaterOrEqual(t, run.Sub(last), c.minHold)
					last = run
				}
			})
		})
	}
}

// gocron plans the next run of a job only when Lock has returned.
func TestALostRequestDoesNotStopTheSchedule(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locker, err := mem.New(mem.NewServer())
		require.NoError(t, err)
		s, err := gocron.NewScheduler(gocron.WithDistributedLocker(gocronlock.Locker(locker, 0)))
		require.NoError(t, err)
		var runs atomic.Int32
		_, err = s.NewJob(gocron.DurationJob(time.Second), gocron.NewTask(func() { runs.Add(1) }), gocron.WithName("report"))
		require.NoError(t, err)
		locker.Link().BlackHole()
		s.Start()
		time.Sleep(1500 * time.Millisecond)
		locker.Link().Heal()
		time.Sleep(time.Minute)
		require.Greater(t, runs.Load(), int32(40))
		require.NoError(t, s.Shutdown())
		require.NoError(t, locker.Close(t.Context()))
	})
}

func TestAJobRunsOnceOnRedis(t *testing.T) {
	server := testserver.StartRedis(t)
	var runs, skips atomic.Int32
	start := time.Now().Add(5 * time.Second) // gocron refuses a time that a stall has let pass
	for i := range 3 {
		client := goredis.NewClient(&goredis.Options{Addr: server.Addr(), ReadTimeout: time.Minute})
		locker, err := redis.New(client)
		require.NoError(t, err)
		s, err := gocron.NewScheduler(gocron.WithDistributedLocker(gocronlock.Locker(locker, time.Hour)))
		require.NoError(t, err)
		_, err = s.NewJob(gocron.OneTimeJob(gocron.OneTimeJobStartDateTime(start.Add(time.Duration(i)*60*time.Millisecond))),
			gocron.NewTask(func() { runs.Add(1) }), gocron.WithName("report"),
			gocron.WithEventListeners(gocron.AfterLockError(func(_ uuid.UUID, job string, err error) {
				if job != "report" || !errors.Is(err, fencelock.ErrHeld) {
					t.Errorf("%s: %v", job, err)
				}
				skips.Add(1)
			})))
		require.NoError(t, err)
		s.Start()
		t.Cleanup(func() {
			require.NoError(t, s.Shutdown())
			require.NoError(t, locker.Close(context.Background()))
			require.NoError(t, client.Close())
		})
	}
	require.Eventually(t, func() bool { return runs.Load()+skips.Load() == 3 }, time.Minute, 10*time.Millisecond)
	require.EqualValues(t, 1, runs.Load())
}

// The leader runs all jobs. If it stops, another replica does.
func TestTheLeaderRunsAllJobs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := mem.NewServer()
		var runs [2]atomic.Int32
		var stop [2]context.CancelFunc
		var all []gocron.Scheduler
		for i := range 2 {
			locker, err := mem.New(server)
			require.NoError(t, err)
			e := elect.New(locker, "scheduler")
			var ctx context.Context
			ctx, stop[i] = context.WithCancel(t.Context())
			go e.Run(ctx, func(ctx context.Context, _ fencelock.Token) error {
				<-ctx.Done()
				return context.Cause(ctx)
			})
			synctest.Wait()
			s, err := gocron.NewScheduler(gocron.WithDistributedElector(gocronlock.Elector(e)))
			require.NoError(t, err)
			_, err = s.NewJob(gocron.DurationJob(time.Second), gocron.NewTask(func() { runs[i].Add(1) }))
			require.NoError(t, err)
			s.Start()
			all = append(all, s)
		}
		time.Sleep(10*time.Second + 500*time.Millisecond)
		require.Equal(t, [2]int32{10, 0}, [2]int32{runs[0].Load(), runs[1].Load()})
		stop[0]()
		time.Sleep(10 * time.Second)
		require.Equal(t, [2]int32{10, 10}, [2]int32{runs[0].Load(), runs[1].Load()})
		stop[1]()
		for _, s := range all {
			require.NoError(t, s.Shutdown())
		}
	})
}

// Whoever upgrades by inserting a 0 before the option must not lose the hold.
func TestAMinHoldAmongTheOptionsIsNotDropped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locker, err := mem.New(mem.NewServer())
		require.NoError(t, err)
		jobs := gocronlock.Locker(locker, 0, fencelock.MinHold(time.Minute))
		lock, err := jobs.Lock(t.Context(), "report")
		require.NoError(t, err)
		require.NoError(t, lock.Unlock(t.Context()))
		_, err = jobs.Lock(t.Context(), "report")
		require.ErrorIs(t, err, fencelock.ErrHeld)
		require.NoError(t, locker.Close(t.Context()))
	})
}

func TestBadInput(t *testing.T) {
	_, err := gocron.NewScheduler(gocron.WithDistributedLocker(gocronlock.Locker(nil, 0)))
	require.ErrorIs(t, err, gocron.ErrWithDistributedLockerNil)
	_, err = gocron.NewScheduler(gocron.WithDistributedElector(gocronlock.Elector(nil)))
	require.ErrorIs(t, err, gocron.ErrWithDistributedElectorNil)

	server := mem.NewServer()
	server.Fail(errors.New("a request was sent"))
	locker, err := mem.New(server)
	require.NoError(t, err)
	_, err = gocronlock.Locker(locker, -1).Lock(t.Context(), "report")
	require.ErrorContains(t, err, "option MinHold(-1ns) is negative")
}

func TestTheExampleEndsIfTheStoreIsDownAtTheStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, down := mem.NewServer(), errors.New("the store is down")
		locker, err := mem.New(server)
		require.NoError(t, err)
		defer locker.Close(t.Context())
		server.Fail(down)
		time.AfterFunc(time.Second/2, func() { server.Fail(nil) })
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		err = runOnLeader(ctx, locker, time.Minute, gocron.NewTask(func() {}))
		require.NoError(t, ctx.Err(), "it must not wait for the shutdown")
		require.ErrorIs(t, err, down)
	})
}

func TestTheExampleOutlivesFaultsAndLeadsUntilItsJobHasEnded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := mem.NewServer()
		locker, err := mem.New(server)
		require.NoError(t, err)
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		var runs atomic.Int32
		var led atomic.Bool
		require.NoError(t, runOnLeader(ctx, locker, time.Minute, gocron.NewTask(func() error {
			switch runs.Add(1) {
			case 1:
				return errors.New("the job has failed")
			case 2:
				server.Expire("scheduler")
			default:
				cancel()
				time.Sleep(30 * time.Second) // longer than gocron waits by default
				led.Store(len(server.Held()) == 1)
			}
			return nil
		})))
		require.True(t, led.Load())
		require.Empty(t, server.Held())
	})
}
