package testcas

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/cas"
	"github.com/fencelock/fencelock/internal/backoff"
	"github.com/fencelock/fencelock/internal/test/testlock"
)

// Open returns a Locker whose requests go through n.
type Open func(n *Network, opts ...fencelock.Option) (*cas.Locker, error)

const processes, names = 6, 2

// Torture lets six Lockers compete for two names until they have got a lock grants times. Requests
// are lost, repeated and late, callers give up, and holders are cut off. No two may hold a lock at
// once, tokens must rise, and in the end the locks must be free.
func Torture(t *testing.T, ttl time.Duration, grants int, open Open) {
	t.Helper()
	ctx, stop := context.WithTimeout(t.Context(), time.Duration(grants)*ttl+time.Minute)
	defer stop()
	j := &judge{t: t, wanted: grants, stop: stop, latest: map[string]fencelock.Lock{}}
	var contested []string
	for i := range names {
		contested = append(contested, fmt.Sprintf("%s/%d/%x", t.Name(), i, rand.Uint64()))
	}
	var running sync.WaitGroup
	var networks []*Network
	var lockers []*cas.Locker
	for range processes {
		n := &Network{longest: 2 * ttl}
		n.faulty.Store(true)
		l, err := open(n, fencelock.TTL(ttl), fencelock.Backoff(ttl/200, ttl/10))
		networks, lockers = append(networks, n), append(lockers, testlock.Open(t, l, err))
	}
	for i, l := range lockers {
		running.Go(func() {
			for backoff.Sleep(ctx, rand.N(ttl/20)) == nil {
				j.turn(ctx, l, networks[i], contested[rand.N(names)], ttl)
			}
		})
	}
	running.Wait()

	var lost, repeated, late int64
	for i, n := range networks {
		n.faulty.Store(false)
		require.NoError(t, lockers[i].Close(testlock.Long(t)))
		n.late.Wait()
		lost, repeated, late = lost+n.lost.Load(), repeated+n.repeated.Load(), late+n.delayed.Load()
	}
	t.Logf("%d grants; requests: %d lost, %d repeated, %d late", j.grants, lost, repeated, late)
	require.GreaterOrEqual(t, j.grants, grants, "the Lockers make no progress")
	l, err := open(new(Network))
	testlock.Open(t, l, err)
	for _, name := range contested {
		j.granted(testlock.Acquire(t, l, name))
	}
}

// judge checks every grant against the one before.
type judge struct {
	t      *testing.T
	wanted int
	stop   func()

	mu     sync.Mutex
	grants int
	latest map[string]fencelock.Lock
}

// turn tries once to get a lock, and ends it in one of several ways.
func (j *judge) turn(ctx context.Context, l *cas.Locker, n *Network, name string, ttl time.Duration) {
	wait, cancel := context.WithTimeout(ctx, rand.N(3*ttl)>>rand.N(10))
	defer cancel()
	var opts []fencelock.Option
	if rand.N(10) == 0 {
		opts = append(opts, fencelock.MinHold(ttl/10))
	}
	lock, err := l.Acquire(wait, name, opts...)
	if err != nil {
		if wait.Err() == nil && !errors.Is(err, ErrNetwork) {
			j.t.Logf("Acquire: %v", err) // a busy machine can let grants expire
		}
		return
	}
	j.granted(lock)
	switch rand.N(20) {
	case 0: // the others must wait until the holder knows of its loss
		n.down.Store(true)
		_ = backoff.Sleep(ctx, ttl+ttl/10)
		n.down.Store(false)
	case 1: // needs renewals
		_ = backoff.Sleep(ctx, ttl+ttl/10)
	default:
		_ = backoff.Sleep(ctx, rand.N(ttl/50))
	}
	_ = lock.Release(context.WithoutCancel(ctx))
}

func (j *judge) granted(lock fencelock.Lock) {
	j.mu.Lock()
	defer j.mu.Unlock()
	before := j.latest[lock.Name()]
	overlap := before != nil && before.Err() == nil
	if lock.Err() != nil {
		return // this goroutine was stalled, and before may be the later grant
	}
	if overlap {
		j.t.Errorf("tokens %d and %d hold %q at the same time", before.Token(), lock.Token(), lock.Name())
	}
	if before != nil && lock.Token() <= before.Token() {
		j.t.Errorf("token %d follows %d", lock.Token(), before.Token())
	}
	j.latest[lock.Name()] = lock
	if j.grants++; j.grants >= j.wanted {
		j.stop()
	}
}
