package cas_test

import (
	"context"
	"fmt"
	"math"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/cas"
	"github.com/fencelock/fencelock/internal/backoff"
	"github.com/fencelock/fencelock/internal/test/testlock"
)

const (
	name = "report"
	ttl  = 30 * time.Second // the default
)

// withKnownName runs f in a bubble, with a server on which name has been used. l is a Locker on c.
func withKnownName(t *testing.T, f func(t *testing.T, s *server, c *client, l *cas.Locker)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := newServer()
		c := &client{Store: s}
		l := open(t, c)
		testlock.Cycle(t, l, name)
		s.requests()
		f(t, s, c, l)
	})
}

// crash leaves name held by a process that does not renew it.
func crash(t *testing.T, s *server) fencelock.Lock {
	via := &link{Store: s}
	lock := testlock.Acquire(t, open(t, via), name)
	via.Cut()
	t.Cleanup(via.Heal)
	return lock
}

func requireHeld(t *testing.T, l *cas.Locker) {
	t.Helper()
	_, err := l.TryAcquire(t.Context(), name)
	require.ErrorIs(t, err, fencelock.ErrHeld)
}

func TestRequestsOfALock(t *testing.T) {
	withKnownName(t, func(t *testing.T, s *server, _ *client, l *cas.Locker) {
		start := time.Now()
		testlock.Cycle(t, open(t, s), name)
		require.Equal(t, [2]int{1, 2}, s.requests(), "a cycle, even in a new process")
		require.Zero(t, time.Since(start))

		testlock.Acquire(t, l, name)
		s.requests()
		time.Sleep(ttl / 2)
		require.Equal(t, [2]int{0, 1}, s.requests(), "a renewal")

		_, err := open(t, s).Acquire(t.Context(), name, fencelock.Wait(time.Hour))
		require.ErrorIs(t, err, fencelock.ErrHeld)
		require.InDelta(t, 3600, s.requests()[0], 400, "a waiter reads about once a second")
	})
}

func TestTokensRiseAcrossDeletion(t *testing.T) {
	for kind, onGet := range map[string]func(*cas.Snapshot){
		"one clock":         nil,
		"no Written":        func(s *cas.Snapshot) { s.Written = time.Time{} },
		"a server's behind": func(s *cas.Snapshot) { s.Now = s.Now.Add(-time.Second) },
	} {
		t.Run(kind, func(t *testing.T) {
			withKnownName(t, func(t *testing.T, s *server, _ *client, l *cas.Locker) {
				old := testlock.Acquire(t, l, name)
				s.delete(name)
				start := time.Now()
				require.Greater(t, testlock.Try(t, open(t, &client{Store: s, onGet: onGet}), name).Token(), old.Token())
				require.Equal(t, 2*time.Second, time.Since(start))
				require.ErrorIs(t, old.Release(t.Context()), fencelock.ErrLost)
			})
		})
	}
}

func TestWaitOfFirstUseDoesNotStartOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer()
		_, err := open(t, s).Acquire(t.Context(), name, fencelock.Wait(1500*time.Millisecond))
		require.ErrorIs(t, err, context.DeadlineExceeded)
		testlock.Acquire(t, open(t, s), name, fencelock.Wait(1500*time.Millisecond))
	})
}

func TestSingleTryFollowsCrashedHolder(t *testing.T) {
	withKnownName(t, func(t *testing.T, s *server, _ *client, _ *cas.Locker) {
		time.Sleep(999 * time.Millisecond) // Written loses almost a second
		old := crash(t, s)
		time.Sleep(ttl - time.Second/2)
		require.NoError(t, old.Err())
		requireHeld(t, open(t, &client{Store: s, onGet: func(s *cas.Snapshot) { s.Now = s.Now.Add(time.Second) }}))
		time.Sleep(2 * time.Second)
		require.Greater(t, testlock.Try(t, open(t, s), name).Token(), old.Token())
	})
}

func TestLocalExpiryIgnoresTheClockOfTheStore(t *testing.T) {
	withKnownName(t, func(t *testing.T, s *server, _ *client, _ *cas.Locker) {
		crash(t, s)
		l := open(t, &client{Store: s, onGet: func(s *cas.Snapshot) { s.Now = s.Now.Add(time.Hour) }}, cas.LocalExpiry())
		requireHeld(t, l)
		time.Sleep(ttl - time.Millisecond)
		requireHeld(t, l)
		time.Sleep(time.Millisecond)
		testlock.Try(t, l, name)
	})
}

func TestGrantThatArrivesAfterUndoIsRefused(t *testing.T) {
	withKnownName(t, func(t *testing.T, s *server, c *client, l *cas.Locker) {
		var late put
		c.nextPut(func(_ context.Context, send put) (string, error) { late = send; return "", errBroken })
		_, err := l.TryAcquire(t.Context(), name)
		require.ErrorIs(t, err, errBroken)
		require.NoError(t, l.Close(t.Context()))
		_, err = late()
		require.ErrorIs(t, err, cas.ErrConflict)
		require.Empty(t, s.held())
	})
}

func TestRepeatedGrantCountsFromItsFirstSend(t *testing.T) {
	withKnownName(t, func(t *testing.T, _ *server, c *client, l *cas.Locker) {
		c.nextPut(sendTwice(func() { time.Sleep(5 * time.Second) }))
		require.Less(t, testlock.Try(t, l, name).Valid(), ttl-5*time.Second)
	})
}

// S3 reports a conflict with a write that is still under way, which may be our own.
func TestGrantThatArrivesAfterItsConflictCounts(t *testing.T) {
	withKnownName(t, func(t *testing.T, _ *server, c *client, l *cas.Locker) {
		var first put
		c.nextPut(func(_ context.Context, send put) (string, error) {
			first = send
			time.Sleep(5 * time.Second)
			return "", cas.ErrConflict
		})
		c.nextPut(func(_ context.Context, send put) (string, error) { _, _ = first(); return send() })
		lock := testlock.Try(t, l, name)
		require.Less(t, lock.Valid(), ttl-5*time.Second)
		testlock.Release(t, lock)
	})
}

func TestRepeatedReleaseSucceeds(t *testing.T) {
	for _, minHold := range []time.Duration{0, 100 * time.Millisecond} {
		withKnownName(t, func(t *testing.T, s *server, c *client, l *cas.Locker) {
			lock := testlock.Acquire(t, l, name, fencelock.MinHold(minHold))
			var next fencelock.Lock
			c.nextPut(sendTwice(func() {
				other := open(t, s)
				testlock.Cycle(t, other, name)
				next = testlock.Acquire(t, other, name)
			}))
			testlock.Release(t, lock)
			testlock.Release(t, next)
		})
	}
}

func TestReleaseReportsLossAfterOthersHaveComeAndGone(t *testing.T) {
	for how, end := range map[string]func(*server, fencelock.Lock){
		"Break": func(s *server, k fencelock.Lock) {
			l, _ := cas.New(s)
			_ = l.Break(context.Background(), name, k.Token())
		},
		"deletion": func(s *server, _ fencelock.Lock) { s.delete(name) },
	} {
		withKnownName(t, func(t *testing.T, s *server, _ *client, l *cas.Locker) {
			lock := testlock.Acquire(t, l, name)
			end(s, lock)
			testlock.Cycle(t, open(t, s), name)
			require.ErrorIs(t, lock.Release(t.Context()), fencelock.ErrLost, how)
		})
	}
}

func TestReleaseReportsLossWithoutASuccessor(t *testing.T) {
	withKnownName(t, func(t *testing.T, s *server, _ *client, l *cas.Locker) {
		lock := testlock.Acquire(t, l, name, fencelock.Passes(0))
		require.NoError(t, open(t, s).Break(t.Context(), name, lock.Token()))
		require.ErrorIs(t, lock.Release(t.Context()), fencelock.ErrLost, "Break of a single token")

		lock = testlock.Acquire(t, l, name)
		s.delete(name)
		require.ErrorIs(t, lock.Release(t.Context()), fencelock.ErrLost, "deletion")
	})
}

func TestRenewalThatAReleaseOvertakesDoesNotShortenMinHold(t *testing.T) {
	withKnownName(t, func(t *testing.T, s *server, c *client, l *cas.Locker) {
		lock := testlock.Acquire(t, l, name, fencelock.MinHold(time.Hour))
		renewing := make(chan struct{})
		c.nextPut(func(_ context.Context, send put) (string, error) {
			close(renewing)
			time.Sleep(time.Second)
			return send()
		})
		<-renewing
		testlock.Release(t, lock)
		time.Sleep(2 * ttl)
		requireHeld(t, open(t, s))
	})
}

func TestRepeatedRenewalDoesNotProlongTheNextHolder(t *testing.T) {
	withKnownName(t, func(t *testing.T, s *server, c *client, l *cas.Locker) {
		lock := testlock.Acquire(t, l, name)
		c.nextPut(failWith(errBroken))
		require.NoError(t, open(t, s).Break(t.Context(), name, lock.Token()))
		crash(t, s)
		time.Sleep(ttl + 3*time.Second) // includes the margin for the store's clock
		testlock.Try(t, open(t, s), name)
	})
}

func TestLostRenewalReplyOnSlowStoreKeepsTheLock(t *testing.T) {
	withKnownName(t, func(t *testing.T, s *server, _ *client, _ *cas.Locker) {
		slow := &link{Store: s}
		c := &client{Store: slow}
		lock := testlock.Acquire(t, open(t, c), name)
		slow.Delay(ttl / 10)
		t.Cleanup(slow.Heal)
		c.nextPut(func(ctx context.Context, send put) (string, error) {
			_, _ = send()
			<-ctx.Done()
			return "", ctx.Err()
		})
		time.Sleep(3 * ttl)
		require.NoError(t, lock.Err())
	})
}

func TestUnansweredRenewalCountsFromItsSend(t *testing.T) {
	withKnownName(t, func(t *testing.T, _ *server, c *client, l *cas.Locker) {
		lock := testlock.Acquire(t, l, name)
		c.nextPut(func(_ context.Context, send put) (string, error) { _, _ = send(); return "", errBroken })
		time.Sleep(ttl / 2)
		require.Greater(t, lock.Valid(), ttl/2, "the renewal does not count")
		require.Less(t, lock.Valid(), ttl+ttl/3-ttl/2)
	})
}

// Otherwise the holder would count its TTL from a later time than its contenders.
func TestLateRenewalIsNotTakenForALaterOne(t *testing.T) {
	withKnownName(t, func(t *testing.T, _ *server, c *client, l *cas.Locker) {
		lock := testlock.Acquire(t, l, name)
		late := make(chan put, 1)
		holdBack := func(_ context.Context, send put) (string, error) { late <- send; return "", errBroken }
		c.nextPut(holdBack)
		c.nextPut(func(_ context.Context, send put) (string, error) { _, _ = (<-late)(); return send() })
		c.nextPut(holdBack) // the second renewal, after its conflict with the first
		for range 3 {
			c.nextPut(failWith(errBroken))
		}
		time.Sleep(16 * time.Second) // the holder has found the first renewal
		_, err := (<-late)()
		require.NoError(t, err)
		const since = 8 * time.Second // a third renewal is lost, and the holder finds the second
		time.Sleep(since)
		require.Less(t, lock.Valid(), ttl-since)
	})
}

func TestThrottlingDelaysAcquireAndFailsTryAcquire(t *testing.T) {
	withKnownName(t, func(t *testing.T, _ *server, c *client, l *cas.Locker) {
		throttle := failWith(fmt.Errorf("429: %w", cas.ErrThrottled))
		c.nextPut(throttle)
		_, err := l.TryAcquire(t.Context(), name)
		require.ErrorIs(t, err, cas.ErrThrottled)
		require.NotErrorIs(t, err, fencelock.ErrHeld)
		for range 5 {
			c.nextPut(throttle)
		}
		testlock.Cycle(t, l, name)
	})
}

func TestDeniedWritesAreGivenUp(t *testing.T) {
	withKnownName(t, func(t *testing.T, _ *server, c *client, l *cas.Locker) {
		lock := testlock.Acquire(t, l, name)
		testlock.Cycle(t, l, "other")
		for range 100 {
			c.nextPut(failWith(cas.ErrDenied))
		}
		start := time.Now()
		other := open(t, c)
		_, err := other.Acquire(t.Context(), "other")
		require.ErrorIs(t, err, cas.ErrDenied)
		require.NoError(t, other.Close(t.Context()))
		require.ErrorIs(t, lock.Release(t.Context()), cas.ErrDenied)
		require.Zero(t, time.Since(start))
		require.NoError(t, l.Close(t.Context()))
		require.InDelta(t, 10, time.Since(start).Seconds(), 1, "the release is not repeated for the whole TTL")
	})
}

func TestEndlessConflictsEndWithAnError(t *testing.T) {
	withKnownName(t, func(t *testing.T, _ *server, c *client, l *cas.Locker) {
		for range 15 {
			c.nextPut(failWith(cas.ErrConflict))
		}
		_, err := l.TryAcquire(t.Context(), name)
		require.ErrorContains(t, err, "a conflict for every attempt")
	})
}

func TestEndlessConflictsDoNotPassForABreak(t *testing.T) {
	withKnownName(t, func(t *testing.T, s *server, c *client, l *cas.Locker) {
		lock := testlock.Acquire(t, open(t, s), name)
		for range 10 {
			c.nextPut(failWith(cas.ErrConflict))
		}
		require.ErrorContains(t, l.Break(t.Context(), name, lock.Token()), "a conflict for every attempt")
		requireHeld(t, l)
	})
}

func TestEndlessConflictsDoNotPassForARenewal(t *testing.T) {
	withKnownName(t, func(t *testing.T, _ *server, c *client, l *cas.Locker) {
		lock := testlock.Acquire(t, l, name)
		for range 10_000 {
			c.nextPut(failWith(cas.ErrConflict))
		}
		testlock.Lost(t, lock, ttl)
		c.mu.Lock()
		defer c.mu.Unlock()
		c.onPut = nil // so that the clean-up succeeds
	})
}

// A Locker sends only so many renewals at once. The others wait for their turn.
func TestARenewalThatGetsNoTurnDoesNotCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer()
		s.seeded = make(map[string]bool)
		via := &link{Store: s}
		var confirmed atomic.Int64
		l := open(t, via, fencelock.Observe(func(_ context.Context, e fencelock.Event) {
			if e.Kind == fencelock.EventRenew && e.Err == nil {
				confirmed.Add(1)
			}
		}))
		locks := make([]fencelock.Lock, 200)
		for i := range locks {
			locks[i] = testlock.Acquire(t, l, fmt.Sprint(name, i))
		}
		via.BlackHole()
		defer via.Heal()
		require.NoError(t, backoff.Sleep(t.Context(), ttl))
		for _, lock := range locks {
			require.ErrorIs(t, lock.Err(), fencelock.ErrLost, lock.Name())
		}
		require.Zero(t, confirmed.Load())
	})
}

func TestTryThatLosesEveryRaceReturnsErrHeld(t *testing.T) {
	withKnownName(t, func(t *testing.T, s *server, c *client, l *cas.Locker) {
		for range 15 {
			c.nextPut(func(_ context.Context, send put) (string, error) {
				testlock.Cycle(t, open(t, s), name)
				return send()
			})
		}
		requireHeld(t, l)
	})
}

func TestForeignRecordIsLeftAlone(t *testing.T) {
	for _, data := range []string{
		"", "a,b", "null", `{"owner":""}`, `{"fencelock":2}`, `{"fencelock":1,"owner":"x"}`,
		`{"fencelock":1,"last":-1}`, `{"fencelock":1,"last":9223372036854775807}`,
	} {
		withKnownName(t, func(t *testing.T, s *server, _ *client, l *cas.Locker) {
			lock := testlock.Acquire(t, l, name)
			foreign := cas.Snapshot{Data: []byte(data), Version: "foreign"}
			s.locked(func() { s.records[keyOf(name)] = foreign })
			require.ErrorContains(t, lock.Release(t.Context()), "damaged")
			_, err := l.Acquire(t.Context(), name)
			require.ErrorContains(t, err, keyOf(name)+": the record is damaged")
			require.ErrorContains(t, l.Break(t.Context(), name, lock.Token()), "damaged")
			require.NoError(t, l.Close(t.Context()))
			require.Equal(t, foreign, s.records[keyOf(name)])
		})
	}
}

func TestStoredFormat(t *testing.T) {
	withKnownName(t, func(t *testing.T, s *server, _ *client, _ *cas.Locker) {
		lock := testlock.Acquire(t, open(t, s, fencelock.Holder("web-3")), name, fencelock.MinHold(time.Minute))
		testlock.Release(t, lock)
		require.Regexp(t, `^\{"fencelock":1,"owner":"[0-9a-f]{32}","holder":"web-3","ttl":60000000000,"kept":true,`+
			`"first":946684802000256,"last":946684802000511,"cut":946684801999999,"nonce":"\w+"\}$`, string(s.records[keyOf(name)].Data))
	})
}

func TestStoreThatBreaksItsContractGrantsNothing(t *testing.T) {
	withKnownName(t, func(t *testing.T, s *server, c *client, l *cas.Locker) {
		_, err := open(t, &client{Store: s, onGet: func(s *cas.Snapshot) { s.Now = time.Time{} }}).Acquire(t.Context(), name)
		require.ErrorContains(t, err, "does not report its time")
		c.nextPut(failWith(nil))
		_, err = l.Acquire(t.Context(), name)
		require.ErrorContains(t, err, "has not returned a new version")
		_, err = cas.New(nil)
		require.ErrorContains(t, err, "nil")
	})
}

func TestLongDurations(t *testing.T) {
	for _, d := range []time.Duration{30 * 24 * time.Hour, 100 * 365 * 24 * time.Hour, math.MaxInt64} {
		withKnownName(t, func(t *testing.T, s *server, _ *client, l *cas.Locker) {
			opts := []fencelock.Option{fencelock.TTL(d), fencelock.Wait(d), fencelock.Backoff(d, d)}
			closed := open(t, s)
			testlock.Acquire(t, closed, name, opts...)
			time.Sleep(time.Hour)
			requireHeld(t, l)
			require.NoError(t, closed.Close(t.Context()))
			testlock.Cycle(t, l, name, append(opts, fencelock.MinHold(d))...)
			time.Sleep(time.Hour)
			requireHeld(t, l)
		})
	}
}
