package lease

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
)

func TestPollsAreExponentialAndBounded(t *testing.T) {
	bubble(t, func(t *testing.T, s *server, l *Locker) {
		other := newLocker(t, s, fencelock.TTL(time.Hour))
		k := acquire(t, other, "a")
		w := acquireAsync(t.Context(), l, "a", fencelock.Backoff(10*time.Millisecond, time.Second))
		time.Sleep(100 * time.Second)
		n := s.count("try")
		require.Greater(t, n, 100)
		require.Less(t, n, 400) // a mean of half a second
		free(t, k)
		start := time.Now()
		r := <-w
		require.NoError(t, r.err)
		require.LessOrEqual(t, time.Since(start), time.Second)
		free(t, r.k)
	})
}

func TestAWaiterPollsWhenTheHoldersTTLExpires(t *testing.T) {
	bubble(t, func(t *testing.T, s *server, l *Locker) {
		s.held["a"] = record{"a silent holder", 1, time.Now().Add(ttl)}
		start := time.Now()
		k := acquire(t, l, "a", fencelock.Backoff(time.Hour, time.Hour))
		require.LessOrEqual(t, time.Since(start), ttl+time.Millisecond)
		free(t, k)
	})
}

func TestAWakeUpCutsThePollShort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer()
		subscribed := 0
		l, other := newLocker(t, waking{s, &subscribed}), newLocker(t, s, fencelock.TTL(time.Hour))
		free(t, acquire(t, l, "a"))
		require.Zero(t, subscribed, "subscribed only after a refusal")
		k := acquire(t, other, "a")
		w := acquireAsync(t.Context(), l, "a", fencelock.Backoff(time.Minute, time.Hour))
		synctest.Wait()
		require.Equal(t, 1, subscribed)
		require.Equal(t, 4, s.count("try"), "refused, subscribed, tried again")
		start := time.Now()
		free(t, k)
		r := <-w
		require.NoError(t, r.err)
		require.Zero(t, time.Since(start))
		free(t, r.k)
	})
}

func TestANewWaiterIsWokenIfTheLastOneHasJustLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer()
		subscribed := 0
		l, other := newLocker(t, waking{s, &subscribed}), newLocker(t, s, fencelock.TTL(time.Hour))
		k := acquire(t, other, "a")
		slow := fencelock.Backoff(time.Minute, time.Hour)
		ctx, cancel := context.WithCancel(t.Context())
		gone := acquireAsync(ctx, l, "a", slow)
		synctest.Wait()
		cancel()
		require.ErrorIs(t, (<-gone).err, context.Canceled)
		w := acquireAsync(t.Context(), l, "a", slow)
		synctest.Wait()
		require.Equal(t, 2, subscribed)
		start := time.Now()
		free(t, k)
		r := <-w
		require.NoError(t, r.err)
		require.Zero(t, time.Since(start))
		free(t, r.k)
	})
}

func TestAClosedWakeUpChannelIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newServer()
		subscribed := 0
		l, other := newLocker(t, waking{s, &subscribed}), newLocker(t, s, fencelock.TTL(time.Hour))
		k := acquire(t, other, "a")
		w := acquireAsync(t.Context(), l, "a", fencelock.Backoff(time.Minute, time.Hour))
		synctest.Wait()
		s.mu.Lock()
		for _, c := range s.queue["a"] {
			close(c) // the subscription has ended, the lock is still taken
		}
		delete(s.queue, "a")
		s.mu.Unlock()
		synctest.Wait()
		require.Equal(t, 2, subscribed)
		start := time.Now()
		free(t, k)
		r := <-w
		require.NoError(t, r.err)
		require.Zero(t, time.Since(start))
		free(t, r.k)
	})
}

func TestTheMinimumRisesSlowly(t *testing.T) {
	var m minimum
	m.add(time.Millisecond)
	m.add(100 * time.Microsecond)
	require.Equal(t, 100*time.Microsecond, m.value)
	m.add(time.Second)
	require.Less(t, m.value, 102*time.Microsecond)
	for range 1000 {
		m.add(time.Millisecond)
	}
	require.InDelta(t, time.Millisecond, m.value, float64(50*time.Microsecond))
}

func TestALongPauseEndsWhenADeadHoldersLeaseExpires(t *testing.T) {
	bubble(t, func(t *testing.T, s *server, l *Locker) {
		start := time.Now()
		s.held["a"] = record{attempt: "dead", until: start.Add(ttl)}
		acquire(t, l, "a")
		require.LessOrEqual(t, time.Since(start), ttl+time.Millisecond)
	}, fencelock.Backoff(time.Hour, time.Hour))
}

func TestWaitersDoNotPollWhileTheirProcessHasTheLock(t *testing.T) {
	bubble(t, func(t *testing.T, s *server, l *Locker) {
		s.held["a"] = record{attempt: "dead", until: time.Now().Add(ttl)}
		first := acquireAsync(t.Context(), l, "a")
		synctest.Wait()
		second := acquireAsync(t.Context(), l, "a")
		holder := <-first
		require.NoError(t, holder.err)

		tries := s.count("try")
		time.Sleep(ttl)
		require.Equal(t, tries, s.count("try"))
		free(t, holder.k)
		require.NoError(t, (<-second).err)
	})
}
