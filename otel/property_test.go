package otel_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/mem"
	fencelockotel "github.com/fencelock/fencelock/otel"
)

// A hold that outlived its lock would keep an alert on until the process ends. The seed fixes the
// calls and faults, but not the order of the goroutines or the Locker's jitter.
func TestNoHoldOutlivesItsLock(t *testing.T) {
	covered := map[string]bool{}
	for seed := range uint64(10) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				o, reader, _ := newRecordedObserver(t, fencelockotel.Names())
				m := &mix{t: t, server: mem.NewServer(), stall: make(chan struct{}, 1), covered: covered}
				m.locker = newLocker(t, m.server, fencelock.TTL(mixTTL),
					fencelock.Observe(m.observe), fencelock.Observe(o.Observe))
				m.run(seed)

				got := metrics(t, reader)
				require.NotEmpty(t, got["fencelock.held"])
				for series, held := range got["fencelock.held"] {
					require.Zero(t, held, series)
				}
				require.Empty(t, got["fencelock.held.age"])
			})
		})
	}
	for _, want := range []string{"passed", "dropped", "renew after nothing", "lose after renew"} {
		require.True(t, covered[want], "no seed has had the case %q", want)
	}
}

const mixTTL = 3 * time.Second

// mix is a random mix of calls and faults on one Locker.
type mix struct {
	t       *testing.T
	server  *mem.Server
	locker  fencelock.Locker
	stall   chan struct{} // full while the observers are stalled
	covered map[string]bool
}

// lastEvent is the key under which the ctx of a call has the kind of its last event.
type lastEvent struct{}

func (m *mix) run(seed uint64) {
	var all sync.WaitGroup
	repeat := func(stream uint64, step func(*rand.Rand)) {
		r := rand.New(rand.NewPCG(seed, stream))
		all.Go(func() {
			for range 20 {
				step(r)
			}
		})
	}
	repeat(0, m.fault)
	for worker := range uint64(10) {
		repeat(1+worker, m.call)
	}
	all.Wait()
	time.Sleep(3 * mixTTL) // for MinHold, and for the releases that are repeated
	synctest.Wait()
}

func (m *mix) call(r *rand.Rand) {
	options := []fencelock.Option{
		fencelock.Wait(0), fencelock.Wait(time.Hour), fencelock.Shared(), fencelock.MinHold(mixTTL),
	}
	name, opt, work := randomName(r), options[r.IntN(len(options))], randomTime(r)
	last := fencelock.EventKind("nothing")
	ctx, cancel := context.WithTimeout(context.WithValue(m.t.Context(), lastEvent{}, &last), 3*mixTTL)
	defer cancel()
	_ = fencelock.WithLock(ctx, m.locker, name, func(context.Context, fencelock.Token) error {
		time.Sleep(work)
		return nil
	}, opt)
	time.Sleep(randomTime(r))
}

func (m *mix) fault(r *rand.Rand) {
	time.Sleep(randomTime(r))
	switch r.IntN(5) {
	case 0:
		m.server.Expire(randomName(r))
	case 1:
		m.server.Steal(randomName(r), time.Second)
	case 2:
		m.server.Fail(errors.New("the server is down"))
		defer m.server.Fail(nil)
	case 3:
		m.server.Pause()
		defer m.server.Resume()
	case 4:
		m.stall <- struct{}{}
		defer func() { <-m.stall }()
		m.fillQueue()
	}
	time.Sleep(randomTime(r))
}

// fillQueue makes invalid calls, each of which causes an event.
func (m *mix) fillQueue() {
	_, _ = m.locker.TryAcquire(m.t.Context(), "")
	time.Sleep(time.Millisecond) // the observer stalls at that event
	for range 1000 {
		_, _ = m.locker.TryAcquire(m.t.Context(), "")
	}
}

func (m *mix) observe(ctx context.Context, e fencelock.Event) {
	m.stall <- struct{}{}
	<-m.stall
	m.covered["passed"] = m.covered["passed"] || e.Passed
	m.covered["dropped"] = m.covered["dropped"] || e.Dropped > 0
	if last, ok := ctx.Value(lastEvent{}).(*fencelock.EventKind); ok {
		order := fmt.Sprintf("%s after %s", e.Kind, *last)
		assert.False(m.t, *last == fencelock.EventRelease || *last == fencelock.EventLose, order)
		m.covered[order], *last = true, e.Kind
	}
}

func randomName(r *rand.Rand) string { return fmt.Sprint("n", r.IntN(3)) }

// randomTime is short enough for a pass in half of the cases, and otherwise up to two TTLs.
func randomTime(r *rand.Rand) time.Duration {
	return time.Millisecond + time.Duration(r.Int64N(2)*r.Int64N(int64(2*mixTTL)))
}
