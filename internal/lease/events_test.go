package lease

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
)

func TestEventsComeInOrder(t *testing.T) {
	type key struct{}
	var mu sync.Mutex
	var got []string
	observe := fencelock.Observe(func(ctx context.Context, e fencelock.Event) {
		mu.Lock()
		defer mu.Unlock()
		s := string(e.Kind) + " " + e.Name
		if e.Passed {
			s += " passed"
		}
		if e.Err != nil {
			s += ": " + e.Err.Error()
		}
		if ctx.Value(key{}) == nil {
			s += " (without the values of Acquire's ctx)"
		}
		got = append(got, s)
	})
	bubble(t, func(t *testing.T, s *server, l *Locker) {
		ctx := context.WithValue(t.Context(), key{}, 1)
		k, err := l.Acquire(ctx, "a")
		require.NoError(t, err)
		next := acquireAsync(ctx, l, "a")
		synctest.Wait()
		_, err = l.TryAcquire(ctx, "a", fencelock.TTL(time.Second))
		require.Error(t, err)
		free(t, k)
		k = (<-next).k
		time.Sleep(ttl / 2)
		s.mu.Lock()
		delete(s.held, "a")
		s.mu.Unlock()
		<-k.Lost()
		synctest.Wait()
		mu.Lock()
		defer mu.Unlock()
		require.Equal(t, []string{
			"acquire a",
			`acquire a: fencelock: "a" is held by web-3 (expires in 889ms unless renewed)`,
			"release a passed",
			"acquire a passed",
			"renew a",
			"renew a: " + lostText(2),
			"lose a: " + lostText(2),
		}, got)
	}, observe, fencelock.Holder("web-3"))
}

func lostText(token fencelock.Token) string {
	return (&fencelock.LostError{Name: "a", Token: token, Reason: fencelock.Deleted}).Error()
}

func TestASlowObserverDelaysNothing(t *testing.T) {
	var seen, dropped int
	bubble(t, func(t *testing.T, s *server, l *Locker) {
		start := time.Now()
		k := acquire(t, l, "held")
		synctest.Wait() // the observer is busy with the first event, so it takes no others off the queue
		for range maxQueuedEvents {
			free(t, acquire(t, l, "a"))
		}
		require.Zero(t, time.Since(start), "neither Acquire nor Release waits for the observer")
		time.Sleep(3 * ttl)
		require.NoError(t, k.Err(), "nor does a renewal")

		time.Sleep(maxQueuedEvents * time.Second) // the observer catches up
		free(t, k)
		short, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		require.ErrorIs(t, l.Close(short), context.DeadlineExceeded)
		require.NoError(t, l.Close(t.Context()), "Close waits for the observer")
		require.Greater(t, dropped, maxQueuedEvents/2, "the next event says how many were dropped")
		require.Equal(t, 2*maxQueuedEvents+2+s.count("renew"), seen+dropped)
	}, fencelock.Observe(func(_ context.Context, e fencelock.Event) {
		time.Sleep(time.Second / 10)
		seen++
		dropped += e.Dropped
	}))
}

// All three errors match context.DeadlineExceeded.
func TestAnEventSaysWhetherTheCallerHasGivenUp(t *testing.T) {
	var abandoned []bool
	bubble(t, func(t *testing.T, s *server, l *Locker) {
		s.on("try", hang)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := l.Acquire(ctx, "a", fencelock.Wait(time.Hour))
		require.ErrorIs(t, err, context.DeadlineExceeded)
		_, err = l.Acquire(t.Context(), "a", fencelock.Wait(time.Second))
		require.ErrorIs(t, err, context.DeadlineExceeded)
		s.on("try", func(context.Context, Request) error { return context.DeadlineExceeded }) // of the client
		_, err = l.Acquire(t.Context(), "a")
		require.ErrorIs(t, err, context.DeadlineExceeded)
		synctest.Wait()
		require.Equal(t, []bool{true, false, false}, abandoned)
	}, fencelock.Observe(func(_ context.Context, e fencelock.Event) { abandoned = append(abandoned, e.Abandoned) }))
}

// The driver is no Keeper, so the engine goes on renewing the lease after the release. An observer
// would take such a renewal for a lock that is still held.
func TestALockThatMinHoldKeepsHasNoFurtherEvents(t *testing.T) {
	var kinds []fencelock.EventKind
	bubble(t, func(t *testing.T, s *server, l *Locker) {
		free(t, acquire(t, l, "a", fencelock.MinHold(3*ttl)))
		require.NoError(t, l.Close(t.Context()))
		require.Positive(t, s.count("renew"))
		require.Equal(t, []fencelock.EventKind{fencelock.EventAcquire, fencelock.EventRelease}, kinds)
	}, fencelock.Observe(func(_ context.Context, e fencelock.Event) { kinds = append(kinds, e.Kind) }))
}

func TestAFullEventQueueTakesTheEndOfEachLockThatTheObserverKnows(t *testing.T) {
	var resume chan struct{}
	kinds := map[string][]fencelock.EventKind{}
	bubble(t, func(t *testing.T, _ *server, l *Locker) {
		resume = make(chan struct{})
		defer close(resume)
		released := acquire(t, l, "released")
		acquire(t, l, "lost")
		synctest.Wait()
		for range maxQueuedEvents {
			l.Warn(t.Context(), "filler", errBroken)
		}
		time.Sleep(ttl) // the events of these renewals are dropped
		free(t, released)
		free(t, acquire(t, l, "unknown"))
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		require.ErrorIs(t, l.Close(ctx), context.DeadlineExceeded)
	}, fencelock.Observe(func(_ context.Context, e fencelock.Event) {
		<-resume
		kinds[e.Name] = append(kinds[e.Name], e.Kind)
	}))
	delete(kinds, "filler")
	require.Equal(t, map[string][]fencelock.EventKind{
		"released": {fencelock.EventAcquire, fencelock.EventRelease},
		"lost":     {fencelock.EventAcquire, fencelock.EventLose},
	}, kinds)
}
