package mem

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/option"
)

// referee sees every lock of a simulation come and go, and checks the promises of package fencelock.
// Simulated time stands still while it looks.
type referee struct {
	t      *testing.T
	server *Server
	start  time.Time

	mu    sync.Mutex
	names map[string]*history

	traceMu sync.Mutex
	trace   []string
}

// history is what has happened to one name.
type history struct {
	held     []*watchedLock    // not released yet, but perhaps lost
	greatest *watchedLock      // the one with the greatest token
	kept     *watchedLock      // the last one that was released with MinHold
	broken   []fencelock.Token // first tokens of the grants that Break may have ended
}

func newReferee(t *testing.T, s *Server) *referee {
	return &referee{t: t, server: s, start: time.Now(), names: make(map[string]*history)}
}

func (r *referee) logf(format string, args ...any) {
	r.traceMu.Lock()
	defer r.traceMu.Unlock()
	r.trace = append(r.trace, fmt.Sprintf("%12v ", time.Since(r.start))+fmt.Sprintf(format, args...))
}

func (r *referee) failf(format string, args ...any) {
	r.logf("VIOLATION: "+format, args...)
	r.t.Errorf(format, args...)
}

func (r *referee) printTraceIfFailed() {
	r.traceMu.Lock()
	defer r.traceMu.Unlock()
	if r.t.Failed() {
		r.t.Log("trace:\n" + strings.Join(r.trace, "\n"))
	}
}

func (r *referee) historyLocked(name string) *history {
	if r.names[name] == nil {
		r.names[name] = new(history)
	}
	return r.names[name]
}

// mayBreak is called before Break. Nothing is promised to the holders of that grant from then on.
func (r *referee) mayBreak(name string, first fencelock.Token) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.logf("BREAK %s %d", name, first)
	h := r.historyLocked(name)
	h.broken = append(h.broken, first)
}

func (h *history) mayBeBroken(k *watchedLock) bool {
	return slices.ContainsFunc(h.broken, func(first fencelock.Token) bool {
		return first <= k.Token() && k.Token() < first+lease.MaxTokens
	})
}

// granted checks a lock that Acquire is about to return.
func (r *referee) granted(k *watchedLock) {
	r.mu.Lock()
	defer r.mu.Unlock()
	h := r.historyLocked(k.Name())
	if least := fencelock.Token(k.options.MinToken); k.Token() <= least {
		r.failf("%v is not above MinToken(%d)", k, least)
	}
	if h.mayBeBroken(k) {
		return
	}
	if err := k.Err(); err != nil {
		if k.process.closing.Load() { // Close came between the grant and this check
			return
		}
		r.failf("%v is not held when Acquire returns: %v", k, err)
	}
	r.compareWithServer(k)
	for _, other := range h.held {
		if !k.sharesWith(other) && other.Err() == nil && !h.mayBeBroken(other) {
			r.failf("%v and %v are held at the same time", other, k)
		}
	}
	if last := h.greatest; last != nil && (k.Token() < last.Token() || k.Token() == last.Token() && !k.sharesWith(last)) {
		r.failf("%v comes after %v", k, last)
	}
	if h.kept != nil && time.Since(h.kept.since) < h.kept.options.MinHold && !h.mayBeBroken(h.kept) {
		r.failf("%v is granted although MinHold keeps %v", k, h.kept)
	}
	h.held, h.greatest = append(h.held, k), k
}

// releasing checks a lock whose holder is about to release it.
func (r *referee) releasing(k *watchedLock) {
	r.mu.Lock()
	defer r.mu.Unlock()
	h := r.historyLocked(k.Name())
	h.held = slices.DeleteFunc(h.held, func(other *watchedLock) bool { return other == k })
	if !h.mayBeBroken(k) {
		r.compareWithServer(k)
	}
}

// closed checks a process whose Close has returned.
func (r *referee) closed(p *process) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, h := range r.names {
		for _, k := range h.held {
			if k.process == p && k.Err() == nil {
				r.failf("%v is still held after Close", k)
			}
		}
	}
}

// compareWithServer checks that the server keeps k for longer than its holder believes, unless the
// holder has been notified of a loss.
func (r *referee) compareWithServer(k *watchedLock) {
	r.server.mu.Lock() // first, so that the clean-up after a loss at this very moment has to wait
	defer r.server.mu.Unlock()
	select {
	case <-k.Lost():
		return
	default:
	}
	valid := k.Valid()
	rec := r.server.records[k.Name()]
	kept := rec.first <= k.Token() && k.Token() <= rec.last &&
		slices.ContainsFunc(rec.holders, func(h holder) bool { return time.Until(h.expires) > valid })
	if !kept {
		r.failf("%v is valid for %v, but the server has the tokens %d to %d for %v", k, valid, rec.first, rec.last, rec.holders)
	}
}

// process is a Locker that shows all its locks to the referee.
type process struct {
	*referee
	id         int
	engine     *lease.Locker
	link       *Link
	fullDriver bool // the server queues waiters, shares locks and keeps them for MinHold
	unended    int  // locks whose beginning the observer has seen, but not their end
	closing    atomic.Bool
}

func (p *process) observe(_ context.Context, e fencelock.Event) {
	switch {
	case e.Kind == fencelock.EventAcquire && e.Err == nil:
		p.unended++
	case e.Kind == fencelock.EventRelease, e.Kind == fencelock.EventLose:
		p.unended--
	}
	p.logf("process %d: %s %s %d after %v, passed %v: %v", p.id, e.Kind, e.Name, e.Token, time.Since(e.Start), e.Passed, e.Err)
}

func (p *process) Acquire(ctx context.Context, name string, opts ...fencelock.Option) (fencelock.Lock, error) {
	return p.watch(ctx, opts, true, func() (fencelock.Lock, error) { return p.engine.Acquire(ctx, name, opts...) })
}

func (p *process) TryAcquire(ctx context.Context, name string, opts ...fencelock.Option) (fencelock.Lock, error) {
	return p.watch(ctx, opts, false, func() (fencelock.Lock, error) { return p.engine.TryAcquire(ctx, name, opts...) })
}

func (p *process) watch(ctx context.Context, opts []fencelock.Option, waits bool, acquire func() (fencelock.Lock, error)) (fencelock.Lock, error) {
	var set option.Set
	for _, o := range opts {
		o(&set)
	}
	const late = 100 * time.Millisecond
	start := time.Now()
	lock, err := acquire()
	if end, ok := ctx.Deadline(); ok && min(time.Since(end), time.Since(start)) > late {
		p.failf("process %d: Acquire returns %v after its ctx has ended", p.id, time.Since(end))
	}
	if !waits && time.Since(start)-late > simAnswerLimit {
		p.failf("process %d: TryAcquire returns after %v", p.id, time.Since(start))
	}
	if waits && set.Wait > 0 && time.Since(start)-late > set.Wait {
		p.failf("process %d: Acquire with Wait(%v) returns after %v", p.id, set.Wait, time.Since(start))
	}
	if err != nil {
		return nil, err
	}
	k := &watchedLock{Lock: lock, process: p, options: set, since: time.Now()}
	p.granted(k)
	return k, nil
}

// watchedLock is a lock that the referee knows.
type watchedLock struct {
	fencelock.Lock
	process *process
	options option.Set // of the call
	since   time.Time
}

func (k *watchedLock) String() string {
	return fmt.Sprintf("the lock %s %d of process %d (shared %v)", k.Name(), k.Token(), k.process.id, k.options.Shared)
}

func (k *watchedLock) sharesWith(other *watchedLock) bool {
	return k.options.Shared && other.options.Shared
}

func (k *watchedLock) Release(ctx context.Context) error {
	p := k.process
	p.releasing(k)
	err := k.Lock.Release(ctx)
	// Without the full driver, the engine keeps the lock itself, and an outage can end that.
	if err == nil && k.options.MinHold > 0 && p.fullDriver && !option.MinHoldCancelled(ctx) {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.historyLocked(k.Name()).kept = k
	}
	return err
}
