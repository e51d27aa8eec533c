package cas_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/cas"
	"github.com/fencelock/fencelock/internal/backoff"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testshort"
)

func TestMain(m *testing.M) {
	testshort.ByDefault()
	goleak.VerifyTestMain(m)
}

var errBroken = errors.New("the connection broke")

// server is the store of the example with the coarse times of HTTP, and a count of requests.
type server struct {
	mapStore
	gets, puts int // protected by mu

	// If seeded is not nil, every key begins with a record that has been used.
	seeded map[string]bool
}

func newServer() *server { return &server{records: map[string]cas.Snapshot{}} }

func (s *server) Get(ctx context.Context, key string) (cas.Snapshot, error) {
	s.locked(func() {
		s.gets++
		if s.seeded != nil && !s.seeded[key] {
			s.seeded[key] = true
			s.records[key] = cas.Snapshot{Data: []byte(`{"fencelock":1,"first":1,"last":1}`), Version: "seed"}
		}
	})
	r, err := s.mapStore.Get(ctx, key)
	r.Now, r.Written = r.Now.Truncate(time.Second), r.Written.Truncate(time.Second)
	return r, err
}

func (s *server) Put(ctx context.Context, key string, data []byte, version string) (string, error) {
	s.locked(func() { s.puts++ })
	return s.mapStore.Put(ctx, key, data, version)
}

func (s *server) locked(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

// requests returns the Gets and Puts since its last call.
func (s *server) requests() (n [2]int) {
	s.locked(func() { n, s.gets, s.puts = [2]int{s.gets, s.puts}, 0, 0 })
	return n
}

func keyOf(name string) string { return cas.SafeName("fencelock/" + name) }

func (s *server) delete(name string) { s.locked(func() { delete(s.records, keyOf(name)) }) }

func open(t testing.TB, s cas.Store, opts ...fencelock.Option) *cas.Locker {
	t.Helper()
	l, err := cas.New(s, opts...)
	return testlock.Open(t, l, err)
}

// put is one Put on its way to the server.
type put func() (string, error)

// client is a Store whose requests a test can intercept.
type client struct {
	cas.Store
	onGet func(*cas.Snapshot) // may be nil

	mu    sync.Mutex
	onPut []func(context.Context, put) (string, error)
}

// nextPut lets f handle one Put, after those that are planned already.
func (c *client) nextPut(f func(context.Context, put) (string, error)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.onPut = append(c.onPut, f)
}

func (c *client) Get(ctx context.Context, key string) (cas.Snapshot, error) {
	s, err := c.Store.Get(ctx, key)
	if c.onGet != nil {
		c.onGet(&s)
	}
	return s, err
}

func (c *client) Put(ctx context.Context, key string, data []byte, version string) (string, error) {
	send := func() (string, error) { return c.Store.Put(ctx, key, data, version) }
	c.mu.Lock()
	if len(c.onPut) == 0 {
		c.mu.Unlock()
		return send()
	}
	f := c.onPut[0]
	c.onPut = c.onPut[1:]
	c.mu.Unlock()
	return f(ctx, send)
}

// sendTwice is a client library that repeats a write whose reply was lost, after between.
func sendTwice(between func()) func(context.Context, put) (string, error) {
	return func(_ context.Context, send put) (string, error) {
		_, _ = send()
		between()
		return send()
	}
}

func failWith(err error) func(context.Context, put) (string, error) {
	return func(context.Context, put) (string, error) { return "", err }
}

// link is a Store behind a locktest.Link.
type link struct {
	cas.Store
	mu     sync.Mutex
	faults faults
}

type faults struct {
	delay, jitter  time.Duration
	blackHole, cut bool
	thaw           chan struct{} // not nil while frozen
}

func (l *link) change(f func(*faults)) faults {
	l.mu.Lock()
	defer l.mu.Unlock()
	f(&l.faults)
	return l.faults
}

func (l *link) Delay(d time.Duration)  { l.change(func(f *faults) { f.delay = d }) }
func (l *link) Jitter(d time.Duration) { l.change(func(f *faults) { f.jitter = d }) }
func (l *link) BlackHole()             { l.change(func(f *faults) { f.blackHole = true }) }
func (l *link) Cut()                   { l.change(func(f *faults) { f.cut = true }) }
func (l *link) Freeze()                { l.change(func(f *faults) { f.thaw = make(chan struct{}) }) }

func (l *link) Heal() {
	l.change(func(f *faults) {
		if f.thaw != nil {
			close(f.thaw)
		}
		*f = faults{}
	})
}

// cross carries a request to the server and its reply back. A request that is on its way arrives
// even if its caller has given up.
func cross[T any](ctx context.Context, l *link, serve func() (T, error)) (T, error) {
	var none, result T
	var err error
	f, replied := l.change(func(*faults) {}), make(chan struct{})
	if f.cut {
		return none, errBroken
	}
	go func() {
		if f.thaw != nil {
			<-f.thaw
		}
		if f.blackHole {
			return
		}
		_ = backoff.Sleep(ctx, rand.N(f.jitter+1))
		result, err = serve()
		if backoff.Sleep(ctx, f.delay+rand.N(f.jitter+1)) == nil {
			close(replied)
		}
	}()
	select {
	case <-replied:
		return result, err
	case <-ctx.Done():
		return none, ctx.Err()
	}
}

func (l *link) Get(ctx context.Context, key string) (cas.Snapshot, error) {
	return cross(ctx, l, func() (cas.Snapshot, error) { return l.Store.Get(ctx, key) })
}

func (l *link) Put(ctx context.Context, key string, data []byte, version string) (string, error) {
	return cross(ctx, l, func() (string, error) { return l.Store.Put(ctx, key, data, version) })
}

// failing is a Store that answers every request with an error.
type failing struct{ err error }

func (f failing) Get(context.Context, string) (cas.Snapshot, error) { return cas.Snapshot{}, f.err }

func (f failing) Put(context.Context, string, []byte, string) (string, error) { return "", f.err }
