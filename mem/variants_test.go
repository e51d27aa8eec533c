package mem

import (
	"context"
	"fmt"
	"math"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/option"
	"github.com/fencelock/fencelock/locktest"
)

// The engine must keep its promises with less than this package's driver offers, and behind the
// wrappers that people write.

// withDriver describes a backend whose driver is made from this package's. It has no queue, and its
// Lockers have neither Status nor Break.
func withDriver(from func(*driver) lease.Driver) locktest.Backend {
	b := newBackend(NewServer(), func(s *Server, opts ...fencelock.Option) (*Locker, error) {
		opts = slices.Concat([]fencelock.Option{fencelock.Prefix("")}, opts)
		settings, err := lease.Options("mem.New", option.ForLocker, opts)
		if err != nil {
			return nil, err
		}
		d := &driver{s, newLink()}
		return &Locker{lease.New(from(d), settings), d}, nil
	})
	b.Queues, b.Features = false, locktest.MinHold
	return wrapLockers(b, func(l locktest.Locker) locktest.Locker { return struct{ locktest.Locker }{l} })
}

func wrapLockers(b locktest.Backend, wrap func(locktest.Locker) locktest.Locker) locktest.Backend {
	for _, field := range []*func(testing.TB, ...fencelock.Option) locktest.Locker{&b.New, &b.Refused, &b.Broken} {
		open := *field
		*field = func(t testing.TB, opts ...fencelock.Option) locktest.Locker { return wrap(open(t, opts...)) }
	}
	via := b.Via
	b.Via = func(t testing.TB, opts ...fencelock.Option) (locktest.Locker, locktest.Link) {
		l, link := via(t, opts...)
		return wrap(l), link
	}
	return b
}

func TestADriverWithOnlyTheRequiredMethods(t *testing.T) {
	locktest.RunSynctest(t, func(*testing.T) locktest.Backend {
		return withDriver(func(d *driver) lease.Driver { return struct{ lease.Driver }{d} })
	})
}

// wakeUps tells the waiters of all processes about each release, a moment later.
type wakeUps struct {
	mu      sync.Mutex
	waiters map[chan struct{}]string // the key that each one waits for
}

type wakingDriver struct {
	lease.Driver
	*wakeUps
}

var _ lease.Waker = wakingDriver{}

func (w *wakeUps) Wake(ctx context.Context, key string) (<-chan struct{}, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	c := make(chan struct{}, 1)
	w.waiters[c] = key
	context.AfterFunc(ctx, func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(w.waiters, c)
	})
	return c, nil
}

func (d wakingDriver) Release(ctx context.Context, r lease.Request, g lease.Grant) error {
	err := d.Driver.Release(ctx, r, g)
	time.AfterFunc(time.Millisecond, func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		for c, key := range d.waiters {
			if key == r.Key && len(c) == 0 {
				c <- struct{}{}
			}
		}
	})
	return err
}

func TestADriverThatWakesWaiters(t *testing.T) {
	locktest.RunSynctest(t, func(*testing.T) locktest.Backend {
		w := &wakeUps{waiters: make(map[chan struct{}]string)}
		return withDriver(func(d *driver) lease.Driver { return wakingDriver{d, w} })
	})
}

// impatientDriver has a client with a timeout of its own, such as pgx's connect_timeout. Its error
// matches DeadlineExceeded although the caller's ctx has not ended.
type impatientDriver struct{ *driver }

func (d impatientDriver) Queue(ctx context.Context, r lease.Request) (lease.Grant, error) {
	g, err := d.driver.Queue(ctx, r)
	if err == nil && time.Since(g.Since) >= r.TTL {
		return lease.Grant{}, fmt.Errorf("the reply came too late: %w", context.DeadlineExceeded)
	}
	return g, err
}

func TestAClientWithATimeoutOfItsOwn(t *testing.T) {
	locktest.RunSynctest(t, func(*testing.T) locktest.Backend {
		return withDriver(func(d *driver) lease.Driver { return impatientDriver{d} })
	})
}

// plainLocker and plainLock are what people write to add logging. They hide every method that the
// interfaces do not declare.
type (
	plainLocker struct{ *Locker }
	plainLock   struct{ fencelock.Lock }
)

func plain(lock fencelock.Lock, err error) (fencelock.Lock, error) {
	if err != nil {
		return nil, err
	}
	return plainLock{lock}, nil
}

func (l plainLocker) Acquire(ctx context.Context, name string, opts ...fencelock.Option) (fencelock.Lock, error) {
	return plain(l.Locker.Acquire(ctx, name, opts...))
}

func (l plainLocker) TryAcquire(ctx context.Context, name string, opts ...fencelock.Option) (fencelock.Lock, error) {
	return plain(l.Locker.TryAcquire(ctx, name, opts...))
}

func TestAPlainWrapper(t *testing.T) {
	locktest.RunSynctest(t, func(*testing.T) locktest.Backend {
		return wrapLockers(newBackend(NewServer(), New), func(l locktest.Locker) locktest.Locker {
			return plainLocker{l.(*Locker)}
		})
	})
}

func TestEveryLongDurationWorks(t *testing.T) {
	for _, d := range []time.Duration{30 * 24 * time.Hour, 100 * 365 * 24 * time.Hour, math.MaxInt64} {
		synctest.Test(t, func(t *testing.T) {
			server := NewServer()
			opts := []fencelock.Option{fencelock.TTL(d), fencelock.Wait(d), fencelock.Backoff(d, d), fencelock.MinHold(d)}
			l, err := New(server)
			require.NoError(t, err)
			other, err := New(server)
			require.NoError(t, err)
			require.NoError(t, fencelock.WithLocks(t.Context(), l, []string{"a", "b"}, func(ctx context.Context, _ []fencelock.Token) error {
				limited, cancel := context.WithTimeout(t.Context(), time.Hour)
				defer cancel()
				_, refusal := other.Acquire(limited, "a", opts...)
				require.ErrorIs(t, refusal, fencelock.ErrHeld, d)
				return context.Cause(ctx)
			}, opts...), d)
			time.Sleep(time.Hour)
			require.Equal(t, []string{"a", "b"}, server.Held(), "because of MinHold(%v)", d)
		})
	}
}
