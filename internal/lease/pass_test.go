package lease

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
)

// passing reports whether releasing k passes the lock on to a waiter without a round trip.
func passing(t *testing.T, s *server, l *Locker, k fencelock.Lock, opts ...fencelock.Option) bool {
	t.Helper()
	w := acquireAsync(t.Context(), l, k.Name(), opts...)
	synctest.Wait()
	before := s.count("try")
	free(t, k)
	r := <-w
	require.NoError(t, r.err)
	require.Greater(t, r.k.Token(), k.Token())
	require.False(t, isLost(k))
	free(t, r.k)
	return s.count("try") == before
}

func TestALeaseIsPassedOnOnlyIfItMeetsTheWaitersOptions(t *testing.T) {
	bubble(t, func(t *testing.T, s *server, l *Locker) {
		require.True(t, passing(t, s, l, acquire(t, l, "a")))
		require.False(t, passing(t, s, l, acquire(t, l, "a"), fencelock.Passes(0)))
		require.False(t, passing(t, s, l, acquire(t, l, "a"), fencelock.TTL(2*ttl)))
		k := acquire(t, l, "a")
		require.False(t, passing(t, s, l, k, fencelock.MinToken(k.Token()+1)))
		k = acquire(t, l, "a")
		require.True(t, passing(t, s, l, k, fencelock.MinToken(k.Token())))
		require.False(t, passing(t, s, l, acquire(t, l, "a", fencelock.Passes(0))), "the block has one token")
	})
}

func TestALeaseWithLessThanHalfItsTTLIsNotPassed(t *testing.T) {
	bubble(t, func(t *testing.T, s *server, l *Locker) {
		s.on("renew", hang)
		s.delay(0, ttl*6/10)
		k := acquire(t, l, "a")
		s.delay(0, 0)
		require.False(t, passing(t, s, l, k))
	})
}

func TestPassesAreBounded(t *testing.T) {
	bubble(t, func(t *testing.T, s *server, l *Locker) {
		k := acquire(t, l, "a", fencelock.Passes(2))
		var waits []<-chan result
		for range 5 {
			waits = append(waits, acquireAsync(t.Context(), l, "a", fencelock.Passes(2)))
			synctest.Wait()
		}
		for _, w := range waits {
			free(t, k)
			k = (<-w).k
		}
		free(t, k)
		require.Equal(t, 2, s.count("try"), "six locks need two grants, because each grant serves three")
	})
}

// A hot name in one process does not keep the others out.
func TestATurnEnds(t *testing.T) {
	bubble(t, func(t *testing.T, s *server, l *Locker) {
		s.delay(50*time.Microsecond, 50*time.Microsecond)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		for range 3 {
			go func() {
				for ctx.Err() == nil {
					k, err := l.Acquire(ctx, "a")
					if err != nil {
						return
					}
					time.Sleep(100 * time.Microsecond)
					_ = k.Release(context.Background())
				}
			}()
		}
		time.Sleep(2 * time.Millisecond)
		other := newLocker(t, s, fencelock.Backoff(10*time.Microsecond, 100*time.Microsecond))
		for range 20 {
			start := time.Now()
			k := acquire(t, other, "a")
			require.Less(t, time.Since(start), 15*time.Millisecond)
			free(t, k)
		}
		cancel()
	})
}

func TestATurnIsLongerWhereHandingOverIsSlow(t *testing.T) {
	for _, c := range []struct{ roundTrip, least, most time.Duration }{
		{200 * time.Microsecond, 5 * time.Millisecond, 6 * time.Millisecond},
		{time.Millisecond, 8 * time.Millisecond, 9 * time.Millisecond}, // four hand-overs, which take two round trips each
		{5 * time.Millisecond, 25 * time.Millisecond, 26 * time.Millisecond},
	} {
		bubble(t, func(t *testing.T, s *server, l *Locker) {
			s.delay(c.roundTrip/2, c.roundTrip/2)
			free(t, acquire(t, l, "a"))
			k := acquire(t, l, "a")
			start, tries := time.Now(), s.count("try")
			for s.count("try") == tries {
				w := acquireAsync(t.Context(), l, "a")
				time.Sleep(100 * time.Microsecond)
				free(t, k)
				k = (<-w).k
			}
			lasted := time.Since(start) - 4*c.roundTrip // without the release, the pause of two round trips, and the next attempt
			require.GreaterOrEqual(t, lasted, c.least)
			require.LessOrEqual(t, lasted, c.most)
			free(t, k)
		})
	}
}

func TestThoseWaitingWhenATurnBeganAreServedInIt(t *testing.T) {
	bubble(t, func(t *testing.T, s *server, l *Locker) {
		other := newLocker(t, s)
		k := acquire(t, other, "a")
		var waits []<-chan result
		for range 8 {
			waits = append(waits, acquireAsync(t.Context(), l, "a"))
			synctest.Wait()
		}
		free(t, k)
		tries := 0
		var lates []<-chan result
		for i, w := range waits {
			r := <-w
			if i == 0 {
				tries = s.count("try")
			}
			late := acquireAsync(t.Context(), l, "a")
			time.Sleep(2 * time.Millisecond)
			require.Equal(t, tries, s.count("try"), "%d ms, below the bound of 25 ms", 2*(i+1))
			free(t, r.k)
			lates = append(lates, late)
		}
		time.Sleep(time.Millisecond)
		synctest.Wait()
		require.Greater(t, s.count("try"), tries, "those who came later wait for the next turn")
		for _, w := range lates {
			free(t, (<-w).k)
		}
	})
}
