package locktest

import (
	"context"
	"runtime/pprof"
	"sync"
	"testing"
	"time"

	"github.com/fencelock/fencelock"
)

// probePause is the time between two requests of a serverProbe.
const probePause = 100 * time.Millisecond

// serverProbe notices when the server stalls, which a stallDetector cannot see. It asks for the
// Status of an unused name again and again, through a Locker that no case disturbs. A nil
// *serverProbe reports no stalls.
type serverProbe struct {
	mu      sync.Mutex
	sent    time.Time // of the request that is under way, or zero
	answers []stall   // from request to answer
}

// start probes the server of b until stop is called, which may be called again. It does nothing
// if the Locker has no method Status. Backend.Commands and Backend.Residue may count the probe.
func (p *serverProbe) start(t *testing.T, b Backend) (stop func()) {
	owner := &tester{T: t, backend: b} // so that stop also closes the client
	if inspector, ok := owner.newLocker().(fencelock.Inspector); ok {
		ctx, cancel := context.WithCancel(context.Background())
		var running sync.WaitGroup
		name := owner.newName()
		running.Go(func() {
			for ctx.Err() == nil {
				p.ask(ctx, inspector, name)
				select {
				case <-ctx.Done():
				case <-time.After(probePause):
				}
			}
		})
		owner.Cleanup(running.Wait)
		owner.Cleanup(cancel)
	}
	return owner.runCleanups
}

func (p *serverProbe) ask(ctx context.Context, inspector fencelock.Inspector, name string) {
	ctx, cancel := context.WithTimeout(ctx, longWait)
	defer cancel()
	p.mu.Lock()
	p.sent = time.Now()
	p.mu.Unlock()
	_, _ = inspector.Status(ctx, name) // other cases check the result
	p.mu.Lock()
	defer p.mu.Unlock()
	p.answers = append(p.answers, stall{p.sent, time.Now()})
	p.sent = time.Time{}
}

// longest returns the longest time after start for which one request had no answer. It does not add
// requests up, because a server that is only far away must excuse nothing.
func (p *serverProbe) longest(start time.Time) (longest time.Duration) {
	if p == nil {
		return 0
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.sent.IsZero() {
		longest = min(time.Since(p.sent), time.Since(start))
	}
	for _, s := range p.answers {
		longest = max(longest, min(s.to.Sub(s.from), s.to.Sub(start)))
	}
	return longest
}

// probeServer is for soleCases, which run without the probe because they look at the whole server.
// They call it for the steps in which they do not.
func (t *tester) probeServer() (stop func()) {
	if t.server == nil {
		return func() {}
	}
	if t.labelGoroutine != nil { // the goroutines of the probe must not be counted
		pprof.SetGoroutineLabels(context.Background())
		defer t.labelGoroutine()
	}
	stop = t.server.start(t.T, t.backend)
	t.Cleanup(stop)
	return stop
}
