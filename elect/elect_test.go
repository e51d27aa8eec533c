package elect

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/mem"
	"github.com/fencelock/fencelock/semaphore"
)

func TestMain(m *testing.M) {
	testserver.RegisterWorker("candidate", candidate)
	testserver.Main(m)
}

const ttl = 3 * time.Second

func open(t *testing.T, server *mem.Server, opts ...fencelock.Option) *mem.Locker {
	l, err := mem.New(server, append([]fencelock.Option{fencelock.TTL(ttl)}, opts...)...)
	require.NoError(t, err)
	t.Cleanup(func() { _ = l.Close(context.Background()) }) // waits for what is cleaned up in the background
	return l
}

func untilDone(ctx context.Context, _ fencelock.Token) error {
	<-ctx.Done()
	return context.Cause(ctx)
}

func ignore(context.Context, fencelock.Token) error { return nil }

func TestBadInputIsRefusedBeforeAnythingIsSent(t *testing.T) {
	server := mem.NewServer()
	server.Fail(errors.New("a request was sent"))
	locker := open(t, server)
	for want, e := range map[string]*Election{
		"the Locker is nil":                                New(nil, "a"),
		"the name of the lock is empty":                    New(locker, ""),
		"Wait(0s) has no meaning":                          New(locker, "a", fencelock.Wait(0)),
		"several leaders":                                  New(locker, "a", fencelock.Shared()),
		"option 0 is nil":                                  New(locker, "a", nil),
		"option TTL(1ns) is too short":                     New(locker, "a", fencelock.TTL(1)),
		"option Prefix(\"x\") is only for the constructor": New(locker, "a", fencelock.Prefix("x")),
	} {
		require.ErrorContains(t, e.Run(t.Context(), ignore), want)
		require.False(t, e.IsLeader())
	}
	require.ErrorContains(t, New(locker, "a").Run(t.Context(), nil), "the function is nil")
}

func TestRunReturnsWhenTheLeaderReturns(t *testing.T) {
	server := mem.NewServer()
	e := New(open(t, server), "a")
	failed := errors.New("failed")
	other := &fencelock.LostError{Name: "b", Token: 1}
	notOurs := &fencelock.StaleError{Name: "b", Have: 1, Want: 2}
	for _, want := range []error{nil, failed, other, notOurs} {
		got := e.Run(t.Context(), func(context.Context, fencelock.Token) error {
			require.True(t, e.IsLeader())
			return want
		})
		require.Equal(t, want, got)
		require.False(t, e.IsLeader())
	}
	err := e.Run(t.Context(), func(ctx context.Context, _ fencelock.Token) error {
		return fencelock.WithLock(ctx, e.locker, "a", ignore)
	})
	require.ErrorContains(t, err, "inside another WithLock for the same lock")
	require.PanicsWithValue(t, "x", func() {
		_ = e.Run(t.Context(), func(context.Context, fencelock.Token) error { panic("x") })
	})
	require.Empty(t, server.Held())
	require.NoError(t, e.Run(t.Context(), ignore), "Run can be called again after a panic")
}

func TestRunInsideWithLockDoesNotWaitForItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locker := open(t, mem.NewServer())
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		err := fencelock.WithLock(ctx, locker, "a", func(ctx context.Context, _ fencelock.Token) error {
			return New(locker, "a").Run(ctx, ignore)
		})
		require.ErrorContains(t, err, "inside another WithLock for the same lock")
	})
}

func TestRunReturnsWhenItsContextEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := mem.NewServer()
		leader, follower := New(open(t, server), "a"), New(open(t, server), "a")
		ctx, cancel := context.WithCancel(t.Context())
		stopped := errors.New("stopped cleanly")
		results := make(chan error, 2)
		go func() {
			results <- leader.Run(ctx, func(ctx context.Context, _ fencelock.Token) error {
				<-ctx.Done()
				return stopped
			})
		}()
		synctest.Wait()
		require.True(t, leader.IsLeader())
		require.ErrorContains(t, leader.Run(ctx, ignore), "another Run")

		waiting, giveUp := context.WithTimeout(t.Context(), time.Minute)
		defer giveUp()
		err := follower.Run(waiting, ignore)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.NotErrorIs(t, err, fencelock.ErrHeld, "that another process leads is no failure")

		cancel()
		require.ErrorIs(t, <-results, stopped)
		synctest.Wait() // the clean-up of the follower goes on in the background
		require.Empty(t, server.Held())
	})
}

// The leader had a second lock when the server went away. That one expired last, while the leader was
// still cleaning up.
func TestTheLeaderOfTwoLocksLeadsAgainAfterAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := mem.NewServer()
		locker := open(t, server)
		terms := 0
		err := New(locker, "a").Run(t.Context(), func(ctx context.Context, _ fencelock.Token) error {
			if terms++; terms == 2 {
				return nil
			}
			time.Sleep(ttl / 6)
			return fencelock.WithLock(ctx, locker, "b", func(ctx context.Context, _ fencelock.Token) error {
				server.Pause()
				<-ctx.Done()
				time.Sleep(ttl)
				server.Resume()
				return context.Cause(ctx)
			})
		})
		require.NoError(t, err)
		require.Equal(t, 2, terms)
	})
}

// A wrong password must stop the program at its start. Later, the same error may be temporary.
func TestOnlyTheFirstErrorOfTheServerIsReturned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := mem.NewServer()
		denied := errors.New("wrong password")
		server.Fail(denied)
		e := New(open(t, server), "a")
		require.ErrorIs(t, e.Run(t.Context(), ignore), denied)

		server.Fail(nil)
		lock, err := open(t, server).Acquire(t.Context(), "a")
		require.NoError(t, err)
		led := make(chan error)
		go func() { led <- e.Run(t.Context(), ignore) }()
		time.Sleep(time.Hour) // of simulated time: Run waits
		server.Fail(denied)
		time.Sleep(time.Hour)
		require.Empty(t, led)
		server.Fail(nil)
		start := time.Now()
		require.NoError(t, <-led)
		require.Less(t, time.Since(start), ttl+maxPause)
		require.ErrorIs(t, lock.Release(t.Context()), fencelock.ErrLost)
	})
}

func TestOthersCanFindTheLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := mem.NewServer()
		leader, follower := open(t, server, fencelock.Holder("10.0.0.7:8080")), open(t, server)
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() { ended <- New(leader, "a").Run(ctx, untilDone) }()
		time.Sleep(time.Second)
		status, err := follower.Status(ctx, "a")
		require.NoError(t, err)
		require.Equal(t, "10.0.0.7:8080", status.Holder)
		cancel()
		require.ErrorIs(t, <-ended, context.Canceled)
	})
}

func TestAClosedLockerEndsRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locker := open(t, mem.NewServer())
		led := make(chan error)
		go func() { led <- New(locker, "a").Run(t.Context(), untilDone) }()
		synctest.Wait()
		require.NoError(t, locker.Close(t.Context()))
		require.ErrorIs(t, <-led, fencelock.ErrClosed)
	})
}

// The function may ignore its ctx. IsLeader is false all the same, and no second call begins here.
func TestAStubbornLeaderIsNoLeaderAnyMore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := mem.NewServer()
		locker := open(t, server)
		old, next := New(locker, "a"), New(open(t, server), "a")
		var running atomic.Int32
		stop := make(chan struct{})
		ctx, cancel := context.WithCancel(t.Context())
		lead := func(context.Context, fencelock.Token) error {
			require.EqualValues(t, 1, running.Add(1))
			<-stop
			running.Add(-1)
			return nil
		}
		results := make(chan error, 2)
		go func() { results <- old.Run(ctx, lead) }()
		synctest.Wait()
		go func() { results <- next.Run(ctx, untilDone) }()
		require.True(t, old.IsLeader())

		locker.Link().Cut()
		time.Sleep(ttl - 20*time.Millisecond)
		require.False(t, old.IsLeader(), "before the lock can expire")
		require.False(t, next.IsLeader())
		time.Sleep(time.Second)
		require.True(t, next.IsLeader())
		locker.Link().Heal()
		time.Sleep(time.Minute)
		require.EqualValues(t, 1, running.Load())
		cancel()
		close(stop)
		<-results
		<-results
		synctest.Wait()
		require.Empty(t, server.Held())
	})
}

// The token counter went back, for example because a backup was restored. The fence still knows the
// old tokens and would refuse every new leader forever.
func TestAStaleLeaderAsksForAGreaterToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, fence := mem.NewServer(), mem.NewFence()
		seen := fencelock.Token(time.Now().Add(time.Hour).UnixMicro())
		require.NoError(t, fence.Admit(t.Context(), "a", seen))
		var tokens []fencelock.Token
		err := New(open(t, server), "a").Run(t.Context(), func(ctx context.Context, token fencelock.Token) error {
			tokens = append(tokens, token)
			if err := fence.Admit(ctx, "a", token); err != nil {
				return fmt.Errorf("save the plan: %w", err)
			}
			return nil
		})
		require.NoError(t, err)
		require.Len(t, tokens, 2)
		require.Greater(t, tokens[1], seen)
	})
}

// No later attempt can get a token that the fence accepts, so trying on would hide the fault.
func TestRunGivesUpIfTheFenceIsMoreThanADayAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		fence := mem.NewFence()
		seen := fencelock.Token(time.Now().Add(48 * time.Hour).UnixMicro())
		require.NoError(t, fence.Admit(ctx, "a", seen))
		lead := func(ctx context.Context, token fencelock.Token) error {
			return fence.Admit(ctx, "a", token)
		}
		require.ErrorIs(t, New(open(t, mem.NewServer()), "a").Run(ctx, lead), fencelock.ErrRegressed)
	})
}

// Five processes, and twelve times something happens to the leader. The time is simulated, so
// IsLeader is compared at each millisecond.
func TestThereIsOneLeaderAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, fence := mem.NewServer(), mem.NewFence()
		ctx, cancel := context.WithCancel(t.Context())
		type process struct {
			locker   *mem.Locker
			election *Election
			resign   chan struct{}
		}
		var last atomic.Int64 // token of the latest leader
		var terms atomic.Int32
		ended := make(chan error)
		var all []process
		for range 5 {
			p := process{locker: open(t, server), resign: make(chan struct{})}
			p.election = New(p.locker, "a")
			all = append(all, p)
			lead := func(ctx context.Context, token fencelock.Token) error {
				if err := fence.Admit(ctx, "a", token); err != nil {
					return err
				}
				if before := last.Swap(int64(token)); before >= int64(token) {
					t.Errorf("token %d after %d", token, before)
				}
				terms.Add(1)
				select {
				case <-p.resign:
					return nil
				case <-ctx.Done():
					return context.Cause(ctx)
				}
			}
			go func() {
				for ctx.Err() == nil {
					_ = p.election.Run(ctx, lead)
				}
				ended <- nil
			}()
		}
		// leader waits for the one process that leads. At each moment, there may be none.
		leader := func(other fencelock.Token) process {
			for start := time.Now(); time.Since(start) < time.Minute; time.Sleep(time.Millisecond) {
				var leaders []process
				for _, p := range all {
					if p.election.IsLeader() {
						leaders = append(leaders, p)
					}
				}
				require.LessOrEqual(t, len(leaders), 1)
				if len(leaders) == 1 && last.Load() != int64(other) {
					return leaders[0]
				}
			}
			t.Fatal("nobody leads")
			return process{}
		}
		for i := range 12 {
			p, token := leader(0), fencelock.Token(last.Load())
			switch i % 3 {
			case 0:
				p.resign <- struct{}{}
			case 1: // the leader is cut off
				p.locker.Link().Cut()
			case 2: // the server cannot be reached
				for _, p := range all {
					p.locker.Link().Cut()
				}
				time.Sleep(ttl)
				for _, p := range all {
					require.False(t, p.election.IsLeader())
					p.locker.Link().Heal()
				}
			}
			leader(token)
			p.locker.Link().Heal()
		}
		require.EqualValues(t, 13, terms.Load())
		cancel()
		for range all {
			<-ended
		}
		synctest.Wait()
		require.Empty(t, server.Held())
	})
}

func TestASemaphoreWithSeveralSlotsIsRefused(t *testing.T) {
	locker := open(t, mem.NewServer())
	two := semaphore.New(locker, 2)
	for _, l := range []fencelock.Locker{two, struct{ fencelock.Locker }{two}} {
		require.ErrorContains(t, New(l, "a").Run(t.Context(), ignore), "2 leaders")
	}
	require.NoError(t, New(semaphore.New(locker, 1), "a").Run(t.Context(), ignore))
}

func TestRunReturnsTheErrorOfAContextThatEndsItsFirstAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := mem.NewServer()
		server.Pause()
		defer server.Resume()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.Equal(t, context.DeadlineExceeded, New(open(t, server), "a").Run(ctx, ignore))
	})
}

// Two names can have the same token, and two backends the same name.
func TestRunReturnsTheLossOfALockThatResemblesItsOwn(t *testing.T) {
	for name, offset := range map[string]fencelock.Token{"a": 1, "b": 0} {
		synctest.Test(t, func(t *testing.T) {
			var loss error
			e := New(open(t, mem.NewServer()), "a")
			err := e.Run(t.Context(), func(_ context.Context, token fencelock.Token) error {
				require.NoError(t, loss, "Run has taken the loss for its own, and leads again")
				loss = &fencelock.LostError{Name: name, Token: token + offset}
				return loss
			})
			require.Same(t, loss, err)
		})
	}
}
