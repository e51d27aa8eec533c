package mem

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/backoff"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/option"
	"github.com/fencelock/fencelock/semaphore"
)

// TestSimulation lets the goroutines of several processes make random calls, in simulated time, while
// the network and the server fail, an operator breaks locks, and a process closes its Locker.
// referee_test.go checks the promises.
//
// To repeat a run, name its seed: go test -run 'TestSimulation/seed=17$' -count=100 ./mem. The seed
// fixes the calls and the faults, but not the scheduler or the jitter. So a failure prints its trace.
func TestSimulation(t *testing.T) {
	seeds := uint64(3000)
	if testing.Short() {
		seeds = 120
	}
	for seed := range seeds {
		passed := t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { simulate(t, seed) })
		})
		if !passed {
			return // one trace is enough
		}
	}
}

const (
	simTTL     = time.Second
	simMinHold = 200 * time.Millisecond
	simCalls   = 25 // of each goroutine

	// simAnswerLimit is the limit on one attempt that the engine promises for the TTLs used here.
	simAnswerLimit = 10 * time.Second

	// simPatience is how long a call without a deadline may take before it counts as hanging.
	simPatience = 30 * time.Minute
)

var simNames = []string{"a", "b"}

// dice makes the random choices of one goroutine.
type dice struct{ *rand.Rand }

func (d dice) oneIn(n int) bool { return d.IntN(n) == 0 }
func (d dice) name() string     { return simNames[d.IntN(len(simNames))] }

// upTo returns a duration below limit. Short ones are much more likely, and all are whole
// milliseconds, so that things often happen at the same moment.
func (d dice) upTo(limit time.Duration) time.Duration {
	return time.Duration(d.Int64N(int64(limit)) >> d.IntN(9)).Truncate(time.Millisecond)
}

func simulate(t *testing.T, seed uint64) {
	var streams uint64
	newDice := func() dice { streams++; return dice{rand.New(rand.NewPCG(seed, streams))} }
	server := NewServer()
	r := newReferee(t, server)
	defer r.printTraceIfFailed()
	calm := seed%4 == 0 // the network is only slow, so nothing may fail or stay behind

	var processes []*process
	var callers sync.WaitGroup
	wakeUps := &wakeUps{waiters: make(map[chan struct{}]string)}
	for i := range 3 {
		p := newProcess(r, i, newDice(), wakeUps)
		processes = append(processes, p)
		if calm {
			p.link.Jitter(2 * time.Millisecond)
		}
		for range 3 {
			d := newDice()
			callers.Go(func() {
				for range simCalls {
					time.Sleep(d.upTo(50 * time.Millisecond))
					if err := p.call(d); calm && !isRefusal(err) && !p.closing.Load() {
						r.failf("process %d: although nothing has failed: %v", i, err)
					}
				}
			})
		}
	}
	ctx, stop := context.WithCancel(t.Context())
	var faults sync.WaitGroup
	if !calm {
		faults.Go(func() { disturb(ctx, r, processes, dice{rand.New(rand.NewPCG(seed, 0))}) })
	}
	if seed%4 == 1 {
		d := newDice()
		faults.Go(func() { breakLocks(ctx, r, d) })
	}
	if seed%3 == 0 {
		d := newDice()
		callers.Go(func() {
			time.Sleep(d.upTo(20 * simTTL))
			processes[0].closeNow()
		})
	}
	callers.Wait()
	stop()
	faults.Wait()

	if calm {
		time.Sleep(simMinHold + 100*time.Millisecond)
	} else {
		time.Sleep(3 * simAnswerLimit) // requests that were held back may take a lock that nobody wants
	}
	if left := server.namesInUse(); len(left) > 0 {
		r.failf("%q are still held or awaited", left)
	}
	for _, p := range processes {
		var want error
		if p.closing.Load() {
			want = fencelock.ErrClosed
		}
		if err := fencelock.WithLocks(t.Context(), p, simNames, func(context.Context, []fencelock.Token) error { return nil },
			fencelock.Wait(0)); !errors.Is(err, want) {
			r.failf("process %d after the faults: %v, want %v", p.id, err, want)
		}
		if err := p.engine.Close(t.Context()); err != nil {
			r.failf("process %d: Close: %v", p.id, err)
		}
		if p.unended != 0 {
			r.failf("process %d: the observer has seen %d more locks begin than end", p.id, p.unended)
		}
	}
}

// isRefusal reports whether err is nil, or only says that the caller did not get a lock in time.
func isRefusal(err error) bool {
	return err == nil || errors.Is(err, fencelock.ErrHeld) || errors.Is(err, context.DeadlineExceeded)
}

func newProcess(r *referee, id int, d dice, wakeUps *wakeUps) *process {
	p := &process{referee: r, id: id, link: newLink()}
	settings, err := lease.Options("mem.New", option.ForLocker, []fencelock.Option{
		fencelock.Prefix(""), fencelock.TTL(simTTL), fencelock.Observe(p.observe),
	})
	if err != nil {
		r.t.Fatal(err)
	}
	var full lease.Driver = &driver{r.server, p.link}
	switch d.IntN(4) {
	case 0:
		p.engine = lease.New(struct{ lease.Driver }{full}, settings)
	case 1:
		p.engine = lease.New(wakingDriver{full, wakeUps}, settings)
	default:
		p.engine, p.fullDriver = lease.New(full, settings), true
	}
	return p
}

// call makes one random call, and works for a while if it gets the lock.
func (p *process) call(d dice) error {
	ctx, cancel := p.newContext(d)
	defer cancel()
	var opts []fencelock.Option
	for _, o := range []fencelock.Option{
		fencelock.Wait(d.upTo(simTTL)),
		fencelock.TTL(2 * simTTL),
		fencelock.Passes(d.IntN(3)),
	} {
		if d.oneIn(5) {
			opts = append(opts, o)
		}
	}
	name, kind, work := d.name(), d.IntN(6), d.upTo(200*time.Millisecond)
	if d.oneIn(20) {
		work = d.upTo(3 * simTTL)
	}
	switch special := d.IntN(8); {
	case special == 0:
		opts = append(opts, fencelock.MinHold(d.upTo(simMinHold)))
	case special == 1:
		opts = append(opts, fencelock.MinToken(fencelock.Token(time.Now().Add(d.upTo(simTTL)).UnixMicro())))
	case special <= 3 && p.fullDriver && kind != 0:
		opts = append(opts, fencelock.Shared())
	}

	acquire := p.Acquire
	switch kind {
	case 0:
		acquire = semaphore.New(p, 2).Acquire
	case 1:
		acquire = p.TryAcquire
	case 2:
		return fencelock.WithLocks(ctx, p, simNames, func(ctx context.Context, _ []fencelock.Token) error {
			return backoff.Sleep(ctx, work)
		}, opts...)
	}
	lock, err := acquire(ctx, name, opts...)
	if err != nil {
		return err
	}
	if kind == 0 && lock.Err() != nil && !p.closing.Load() { // nobody breaks slots
		p.failf("the semaphore has returned a slot that is not held: %v", lock.Err())
	}
	time.Sleep(work)
	return lock.Release(ctx) // which may have ended
}

// newContext returns the ctx of one call. Some have no deadline, so that only the engine's own
// limits can end a wait for a lost reply.
func (p *process) newContext(d dice) (context.Context, context.CancelFunc) {
	if !d.oneIn(4) {
		return context.WithTimeout(context.Background(), time.Millisecond+d.upTo(4*simTTL))
	}
	return p.untilHanging("a call without a deadline")
}

// untilHanging returns a ctx without a deadline. If it is still in use after simPatience, the
// simulation fails.
func (p *process) untilHanging(what string) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(context.Background())
	watchdog := time.AfterFunc(simPatience, func() {
		p.failf("process %d: %s hangs", p.id, what)
		cancel()
	})
	return ctx, func() {
		watchdog.Stop()
		cancel()
	}
}

// closeNow closes the Locker, whatever its goroutines and the network are doing.
func (p *process) closeNow() {
	ctx, cancel := p.untilHanging("Close")
	defer cancel()
	p.logf("CLOSE process %d", p.id)
	p.closing.Store(true)
	if err := p.engine.Close(ctx); err != nil {
		p.failf("process %d: Close: %v", p.id, err)
	}
	p.closed(p)
}

// disturb causes one fault after the other until ctx ends, and leaves everything working.
func disturb(ctx context.Context, r *referee, processes []*process, d dice) {
	for backoff.Sleep(ctx, time.Millisecond+d.upTo(simTTL)) == nil {
		p, delay := processes[d.IntN(len(processes))], time.Millisecond+d.upTo(simTTL)
		faults := []struct {
			name  string
			start func()
		}{
			{"delay", func() { p.link.Delay(delay) }},
			{"late replies", func() { p.link.Delay(simAnswerLimit - simTTL/2 + delay) }},
			{"jitter", func() { p.link.Jitter(delay) }},
			{"lost reply", p.link.DropReply},
			{"black hole", p.link.BlackHole},
			{"freeze", p.link.Freeze},
			{"cut", p.link.Cut},
			{"server pauses", r.server.Pause},
			{"server fails", func() { r.server.Fail(errors.New("out of order")) }},
		}
		f := faults[d.IntN(len(faults))]
		r.logf("FAULT %s (process %d, %v)", f.name, p.id, delay)
		f.start()
		_ = backoff.Sleep(ctx, d.upTo(6*simTTL))
		r.logf("HEALED")
		r.server.Fail(nil)
		r.server.Resume()
		p.link.Heal()
	}
}

// breakLocks is an operator who takes locks away until ctx ends, sometimes with an outdated token.
func breakLocks(ctx context.Context, r *referee, d dice) {
	operator, err := New(r.server)
	if err != nil {
		r.failf("%v", err)
		return
	}
	for backoff.Sleep(ctx, time.Millisecond+d.upTo(simTTL)) == nil {
		name := d.name()
		if status, err := operator.Status(ctx, name); err == nil && status.Held {
			time.Sleep(d.upTo(100 * time.Millisecond))
			r.mayBreak(name, status.Token)
			_ = operator.Break(ctx, name, status.Token) // the server may be failing
		}
	}
}
