package cas_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/cas"
	"github.com/fencelock/fencelock/elect"
	"github.com/fencelock/fencelock/internal/test/testlock"
)

// swallows makes a link lose all requests of the next second.
func swallows(via *link) {
	via.BlackHole()
	time.AfterFunc(time.Second, via.Heal)
}

func TestUnansweredRequestDelaysAWaiterByOneAttempt(t *testing.T) {
	for lockTTL, limit := range map[time.Duration]time.Duration{time.Second: 10 * time.Second, ttl: ttl} {
		withKnownName(t, func(t *testing.T, s *server, _ *client, _ *cas.Locker) {
			via := &link{Store: s}
			l, start := open(t, via, fencelock.TTL(lockTTL)), time.Now()
			swallows(via)
			lock, err := l.Acquire(t.Context(), name, fencelock.Wait(time.Hour))
			require.NoError(t, err)
			require.WithinRange(t, time.Now(), start.Add(limit), start.Add(limit+time.Second))
			testlock.Release(t, lock)

			swallows(via)
			_, err = l.TryAcquire(t.Context(), name)
			require.ErrorContains(t, err, "no answer within "+limit.String())
			require.ErrorIs(t, err, context.DeadlineExceeded)
		})
	}
}

func TestElectionOutlastsAFirstAttemptThatIsThrottledOrUnanswered(t *testing.T) {
	withKnownName(t, func(t *testing.T, s *server, c *client, l *cas.Locker) {
		run := func(l *cas.Locker) error {
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
			defer cancel()
			return elect.New(l, name).Run(ctx, func(context.Context, fencelock.Token) error { return nil })
		}
		c.nextPut(failWith(cas.ErrThrottled))
		require.NoError(t, run(l))

		via := &link{Store: s}
		swallows(via)
		require.NoError(t, run(open(t, via)))

		start := time.Now()
		require.ErrorIs(t, run(open(t, failing{cas.ErrDenied})), cas.ErrDenied)
		require.Zero(t, time.Since(start))

		c.nextPut(failWith(cas.ErrThrottled))
		for range 10 {
			c.nextPut(failWith(cas.ErrDenied))
		}
		require.ErrorIs(t, run(l), cas.ErrDenied, "throttling must not hide a missing right")
	})
}

// limited is a Store that passes reads, and the writes that admit allows.
type limited struct {
	cas.Store
	admit func(key string) error // called with mu locked

	mu   sync.Mutex
	sent []time.Time
}

func (l *limited) Get(ctx context.Context, key string) (cas.Snapshot, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.sent = append(l.sent, time.Now())
	return l.Store.Get(ctx, key)
}

func (l *limited) Put(ctx context.Context, key string, data []byte, version string) (string, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.sent = append(l.sent, time.Now())
	if err := l.admit(key); err != nil {
		return "", err
	}
	return l.Store.Put(ctx, key, data, version)
}

// The count includes the clean-ups of the refused grants, also after the waiter has left.
func TestThrottledWaiterSendsOneReadAndOneWritePerPause(t *testing.T) {
	for refusal, pause := range map[error]time.Duration{
		cas.ErrThrottled: time.Second,
		&cas.ThrottledError{RetryAfter: 5 * time.Second}: 5 * time.Second,
		&cas.ThrottledError{RetryAfter: 24 * time.Hour}:  time.Minute,
	} {
		withKnownName(t, func(t *testing.T, s *server, _ *client, _ *cas.Locker) {
			store := &limited{Store: s, admit: func(string) error { return refusal }}
			slow := &link{Store: store}
			slow.Delay(300 * time.Millisecond)
			l := open(t, slow, fencelock.TTL(3*time.Minute))
			_, err := l.Acquire(t.Context(), name, fencelock.Wait(5*time.Minute))
			require.ErrorIs(t, err, cas.ErrThrottled)
			require.NoError(t, l.Close(t.Context()))
			store.mu.Lock() // a request whose caller has given up still arrives
			defer store.mu.Unlock()
			require.Greater(t, len(store.sent), 10, "it must go on trying")
			for i := 2; i < len(store.sent); i++ {
				require.GreaterOrEqual(t, store.sent[i].Sub(store.sent[i-2]), pause, "request %d of %d", i, len(store.sent))
			}
		})
	}
}

// oneWriteASecond has the limit of Cloudflare's R2, which applies to each key.
func oneWriteASecond(s cas.Store) cas.Store {
	last := make(map[string]time.Time)
	return &limited{Store: s, admit: func(key string) error {
		if time.Since(last[key]) < time.Second {
			return cas.ErrThrottled
		}
		last[key] = time.Now()
		return nil
	}}
}

// The clean-up of a refused grant must not use up the write that the next grant needs.
func TestWaiterSucceedsWithOneWriteASecond(t *testing.T) {
	withKnownName(t, func(t *testing.T, s *server, _ *client, _ *cas.Locker) {
		l := open(t, oneWriteASecond(s))
		for range 50 {
			lock := testlock.Acquire(t, l, name, fencelock.Wait(2*time.Second))
			time.Sleep(time.Second)
			testlock.Release(t, lock)
		}
	})
}

// A client may have sent the write twice, and only the second one was refused.
func TestThrottledGrantThatHasArrivedIsUndone(t *testing.T) {
	withKnownName(t, func(t *testing.T, s *server, c *client, l *cas.Locker) {
		c.nextPut(func(_ context.Context, send put) (string, error) { _, _ = send(); return "", cas.ErrThrottled })
		_, err := l.TryAcquire(t.Context(), name)
		require.ErrorIs(t, err, cas.ErrThrottled)
		require.NoError(t, l.Close(t.Context()))
		require.Empty(t, s.held())
	})
}

func TestTryAcquireDoesNotWaitOutALongPause(t *testing.T) {
	withKnownName(t, func(t *testing.T, s *server, c *client, l *cas.Locker) {
		c.nextPut(failWith(&cas.ThrottledError{RetryAfter: 10 * time.Second}))
		start := time.Now()
		for range 3 {
			_, err := l.TryAcquire(t.Context(), name)
			require.ErrorIs(t, err, cas.ErrThrottled)
		}
		require.Zero(t, time.Since(start))
		require.Equal(t, [2]int{1, 0}, s.requests())
		testlock.Try(t, l, "other")
	})
}

func TestReleaseAndCleanUpOutlastAStoreThatDeniesWhileItStarts(t *testing.T) {
	starts := func(c *client) {
		for range 8 {
			c.nextPut(failWith(cas.ErrDenied))
		}
	}
	withKnownName(t, func(t *testing.T, s *server, c *client, l *cas.Locker) {
		lock := testlock.Acquire(t, l, name)
		starts(c)
		require.ErrorIs(t, lock.Release(t.Context()), cas.ErrDenied)
		require.NoError(t, lock.Release(t.Context()))

		c.nextPut(func(_ context.Context, send put) (string, error) { _, _ = send(); return "", errBroken })
		starts(c)
		_, err := l.TryAcquire(t.Context(), name)
		require.ErrorIs(t, err, errBroken)
		require.NoError(t, l.Close(t.Context()))
		require.Empty(t, s.held())
	})
}
