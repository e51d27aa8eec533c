package lease

import (
	"context"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
)

func noWork(context.Context, []fencelock.Token) error { return nil }

// withPool runs f with a Locker whose rules are not checked, which is too slow for many names.
func withPool(t *testing.T, roundTrip time.Duration, f func(*testing.T, *pooled, *Locker)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		p := newPooled(roundTrip)
		l := newLocker(t, p, fencelock.TTL(time.Minute))
		l.defaults.BulkFor, l.mu.beforeUnlock = l, nil
		f(t, p, l)
	})
}

// offer starts a cart after each gap, with a deadline of a second. Its result waits for these calls,
// and returns how many have failed.
func offer(t *testing.T, l *Locker, names, calls int, gap time.Duration) (failed func() int) {
	var running sync.WaitGroup
	var failures atomic.Int32
	for range calls {
		fresh := make([]string, names)
		for i := range fresh {
			fresh[i] = newAttemptID()
		}
		running.Go(func() {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			if fencelock.WithLocks(ctx, l, fresh, noWork) != nil {
				failures.Add(1)
			}
		})
		time.Sleep(gap)
	}
	return func() int {
		running.Wait()
		return int(failures.Load())
	}
}

func TestCartsTakeThreeStatementsAgainSoonAfterASpike(t *testing.T) {
	for _, names := range []int{5, 20, 50} {
		for _, remote := range []bool{false, true} {
			t.Run(fmt.Sprint(names, " names, pooler ", remote), func(t *testing.T) {
				withPool(t, 40*time.Millisecond, func(t *testing.T, p *pooled, l *Locker) {
					p.remote = remote
					const gap = 53 * time.Millisecond // 0.6 of what the pool can do
					spike := offer(t, l, names, 400, gap/10)
					recovery := offer(t, l, names, 100, gap)
					before := p.count("statement")
					assert.Zero(t, offer(t, l, names, 100, gap)())
					assert.InDelta(t, 3*100, p.count("statement")-before, 10)
					assert.Positive(t, spike()+recovery(), "the spike was an overload")
				})
			})
		}
	}
}

// burst runs so many carts of 32 names at once.
func burst(t *testing.T, l *Locker, calls int, work func(context.Context, []fencelock.Token) error) {
	var all sync.WaitGroup
	for caller := range calls {
		all.Go(func() {
			assert.NoError(t, fencelock.WithLocks(t.Context(), l, namesOf(caller)[:32], work))
		})
	}
	all.Wait()
}

func TestABurstOfCartsStaysInBatchesAndLetsRenewalsPass(t *testing.T) {
	withPool(t, 100*time.Microsecond, func(t *testing.T, p *pooled, l *Locker) {
		const calls = 500
		leader := acquire(t, l, "leader", fencelock.TTL(300*time.Millisecond))
		burst(t, l, calls, noWork)
		require.NoError(t, leader.Err())
		require.Equal(t, calls, p.count("prefix"))
		require.Equal(t, calls, p.count("release all"))
		require.Equal(t, 1+3*calls, p.count("statement")-p.count("renew"))
	})
}

func TestCartsThatEndTogetherLetRenewalsPass(t *testing.T) {
	withPool(t, 100*time.Microsecond, func(t *testing.T, _ *pooled, l *Locker) {
		leader := acquire(t, l, "leader", fencelock.TTL(300*time.Millisecond))
		end := time.Now().Add(5 * time.Second)
		burst(t, l, 500, func(context.Context, []fencelock.Token) error {
			time.Sleep(time.Until(end))
			return nil
		})
		require.NoError(t, leader.Err())
	})
}

func TestASmallCartOvertakesLargeOnesWithoutStarvingThem(t *testing.T) {
	for name, c := range map[string]struct {
		others, theirNames, ourNames int
		limit                        time.Duration
	}{
		"a small one": {others: 100, theirNames: 100, ourNames: 3, limit: 300 * time.Millisecond},
		"a large one": {others: 100, theirNames: 20, ourNames: 100, limit: 15 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			withPool(t, 20*time.Millisecond, func(t *testing.T, _ *pooled, l *Locker) {
				var others sync.WaitGroup
				defer others.Wait()
				busy, stop := context.WithCancel(t.Context())
				defer stop()
				for caller := range c.others {
					others.Go(func() {
						for busy.Err() == nil {
							_ = fencelock.WithLocks(busy, l, namesOf(caller)[:c.theirNames], noWork)
						}
					})
				}
				time.Sleep(3 * time.Second)
				ctx, cancel := context.WithTimeout(t.Context(), c.limit)
				defer cancel()
				require.NoError(t, fencelock.WithLocks(ctx, l, namesOf(-1)[:c.ourNames], noWork))
			})
		})
	}
}

func TestAShortWaitIsNotSpentOnABatchAfterTheServerHasMovedAway(t *testing.T) {
	withPool(t, time.Millisecond, func(t *testing.T, p *pooled, l *Locker) {
		free(t, acquire(t, l, "nearby"))
		p.roundTrip = 60 * time.Millisecond
		require.NoError(t, sell(t, p.server, l, fencelock.Wait(150*time.Millisecond)))
		require.Zero(t, p.count("prefix"))
	})
}

// fillRoom starts five calls. Three of their batches fill the room and hang, until the test ends.
// The other two wait for room.
func fillRoom(t *testing.T, s *server, l *Locker) {
	before := s.count("prefix")
	s.on("prefix", hang)
	for caller := range 5 {
		go func() { _ = fencelock.WithLocks(t.Context(), l, namesOf(caller), noWork) }()
	}
	synctest.Wait()
	require.Equal(t, 3, s.count("prefix")-before)
	s.on("prefix", nil)
}

func TestABatchWithoutRoomSendsNoSingleNames(t *testing.T) {
	withBatches(t, func(t *testing.T, s *server, l *Locker) {
		fillRoom(t, s, l)
		require.Equal(t, 5, s.count("try"), "the first name of each call")
	})
}

func TestBatchesThatHangGiveUpTheirRoom(t *testing.T) {
	withBatches(t, func(t *testing.T, s *server, l *Locker) {
		fillRoom(t, s, l)
		began := time.Now()
		require.NoError(t, sell(t, s, l))
		require.Equal(t, batchStuckAfter, time.Since(began))
	})
}

func TestABatchThatHasWaitedForRoomNeedsOnlyTheTimeForOneRequest(t *testing.T) {
	withBatches(t, func(t *testing.T, s *server, l *Locker) {
		const roundTrip = 20 * time.Millisecond
		l.room.forBatchTry(1 + maxExtraNames) // stuck
		s.on("try", func(context.Context, Request) error {
			s.on("try", nil)
			return travel(t.Context(), roundTrip)
		})
		require.NoError(t, sell(t, s, l, fencelock.Wait(batchStuckAfter+2*roundTrip)))
		require.Equal(t, 1, s.count("prefix"))
		require.Equal(t, roundTrip, l.latency, "no further name has gone alone")
	})
}

func TestAReleaseDoesNotWaitBehindTries(t *testing.T) {
	withBatches(t, func(t *testing.T, s *server, l *Locker) {
		began := time.Now()
		err := fencelock.WithLocks(t.Context(), l, cart, func(context.Context, []fencelock.Token) error {
			fillRoom(t, s, l)
			return nil
		})
		require.NoError(t, err)
		require.Zero(t, time.Since(began))
		require.Equal(t, 1, s.count("release all"))
	})
}

func TestTheWaitForRoomEnds(t *testing.T) {
	const limit = 10 * time.Millisecond
	for name, call := range map[string]func(*testing.T, *server, *Locker){
		"with ctx": func(t *testing.T, _ *server, l *Locker) {
			ctx, cancel := context.WithTimeout(t.Context(), limit)
			defer cancel()
			require.ErrorIs(t, fencelock.WithLocks(ctx, l, cart, noWork), context.DeadlineExceeded)
		},
		"with Wait, and free names are still taken": func(t *testing.T, _ *server, l *Locker) {
			require.NoError(t, fencelock.WithLocks(t.Context(), l, namesOf(9), noWork, fencelock.Wait(limit)))
		},
		"with Close": func(t *testing.T, s *server, l *Locker) {
			time.AfterFunc(limit, func() { assert.NoError(t, l.Close(context.Background())) })
			require.ErrorIs(t, sell(t, s, l), fencelock.ErrClosed)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withBatches(t, func(t *testing.T, s *server, l *Locker) {
				fillRoom(t, s, l)
				began := time.Now()
				call(t, s, l)
				require.Equal(t, limit, time.Since(began))
			})
		})
	}
}

func TestNamesInTime(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		left, latency, roundTrip time.Duration
		want                     int
	}{
		"a server nearby":       {5 * ms, ms / 10, ms / 10, 44},
		"a distant server":      {300 * ms, 40 * ms, 40 * ms, 60},
		"no time for a refusal": {200 * ms, 40 * ms, 40 * ms, 0},
		"a busy pool":           {550 * ms, 450 * ms, 40 * ms, 100},
		"no time for the pool":  {400 * ms, 600 * ms, 40 * ms, 0},
		"the deadline is over":  {-ms, ms, ms, 0},
		"a deadline far away":   {math.MaxInt64, 1, 1, 1 + maxExtraNames},
	} {
		assert.Equal(t, c.want, namesInTime(c.left, c.latency, c.roundTrip), name)
	}
}

func TestABatchThatGivesUpTakesNoRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r room
		done := r.forBatchTry(1 + batchTryLimit)
		require.Nil(t, r.forBatchTry(2))
		done()
		require.Zero(t, r.extraNames)
	})
}

func TestABatchThatIsDroppedAfterItsWaitFreesItsRoom(t *testing.T) {
	withBatches(t, func(t *testing.T, s *server, l *Locker) {
		done := l.room.forBatchTry(1 + batchTryLimit)
		sold := make(chan error, 1)
		go func() { sold <- sell(t, s, l) }()
		synctest.Wait()
		rival := acquire(t, l, "b")
		done()
		synctest.Wait()
		free(t, rival)
		require.NoError(t, <-sold)
		require.Zero(t, l.room.extraNames)
	})
}

func TestABatchThatGetsItsRoomAfterCloseIsNotSent(t *testing.T) {
	withBatches(t, func(t *testing.T, s *server, l *Locker) {
		done := l.room.forBatchTry(1 + batchTryLimit)
		tried := make(chan []fencelock.Lock)
		go func() { tried <- (&bulk{locker: l, failed: map[string]error{}}).try(t.Context(), cart) }()
		synctest.Wait()
		require.NoError(t, l.Close(t.Context()))
		done()
		require.Empty(t, <-tried)
		require.Zero(t, s.count("prefix"))
	})
}
