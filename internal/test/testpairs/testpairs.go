// Package testpairs looks for races between two of our own calls. Process A makes one call, and is
// held back before its k-th request, for every k. Meanwhile, other processes run a short script. The
// results and the final state must be those of a serial order, in which A's call comes before,
// between or after the calls of the script. The serial orders run on the same backend, so there is
// no model. scenes.go has the calls and scripts.
//
// Trials are compared by their stories. A story has five parts: the set-up, A's call, the script,
// the final look at the lock, and the holders in the order of their tokens. A result other than
// success follows its step after a colon, and a token appears as the name of its holder:
//
//	B takes | A breaks | B releases, C takes | D sees: C, D takes: held, C releases | tokens: B C
package testpairs

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
)

// Locker is what the constructor of each backend returns.
type Locker interface {
	fencelock.Breaker
	fencelock.Lister
	Close(ctx context.Context) error
}

// Client is the connection of one process.
type Client struct {
	New   func(opts ...fencelock.Option) (Locker, error)
	Prune func(ctx context.Context) error // may be nil
}

// Backend describes a backend to Run.
type Backend struct {
	Connect func(g *Gate) Client // all requests of the client must pass g
	Age     func(name string)    // makes a free name old enough for Prune; nil if there is no Prune
	Ahead   fencelock.Token      // how far MinToken may exceed the latest token
	Allowed []Exception          // harmless stories that no serial order gives

	// Sessions means that Release with MinHold sends no request. Whether it reports an earlier Break
	// then depends on the time.
	Sessions bool
}

// Minute is the Ahead of a backend whose tokens count microseconds.
const Minute = fencelock.Token(time.Minute / time.Microsecond)

// A process is known by the first letter of its steps.
type process struct {
	Locker
	Client
	gate Gate
}

// world is what all trials share. Each of them has names of its own.
type world struct {
	Backend
	t         *testing.T
	processes map[byte]*process
	renewed   chan string // the names that A has renewed
	trials    int
	races     int // the trials in which A was held back
}

// Run tries each call of A against each script. With -short, A's only call is Break, and the calls
// of the script are not held back.
func Run(t *testing.T, b Backend) {
	w := &world{Backend: b, t: t, processes: map[byte]*process{}, renewed: make(chan string, 100)}
	w.Allowed = slices.Concat(allowedEverywhere, b.Allowed)
	for _, letter := range []byte("ABCD") {
		p := new(process)
		p.Client, w.processes[letter] = b.Connect(&p.gate), p
		w.open(letter)
	}
	for _, s := range scenes {
		for _, call := range s.calls {
			if !testing.Short() || call.text == breaks("A").text {
				w.try(s, call)
			}
		}
	}
	if w.races == 0 {
		t.Error("no call was held back; let all requests of a client pass its Gate")
	}
	t.Logf("%d trials, of which %d were races", w.trials, w.races)
}

func (w *world) open(letter byte) {
	opts := []fencelock.Option{fencelock.Holder(string(letter))}
	if letter == 'A' { // without a Holder, the first renewal is the one that we ask for
		opts = []fencelock.Option{fencelock.Holder(""), fencelock.Observe(func(_ context.Context, e fencelock.Event) {
			if e.Kind == fencelock.EventRenew && len(w.renewed) < cap(w.renewed)/2 {
				w.renewed <- e.Name
			}
		})}
	}
	l, err := w.processes[letter].New(opts...)
	w.processes[letter].Locker = testlock.Open(w.t, l, err)
}

// try pairs call with each script of s. It holds call back before each of its requests in turn. To
// hold it back before the first would be a serial order, unless the cue has begun it.
func (w *world) try(s scene, call step) {
	var pairs []*pair
	for _, script := range s.scripts {
		pairs = append(pairs, &pair{world: w, scene: s, call: call, script: script})
	}
	for k := 2 - len(s.cue); k < maxRequests; k++ {
		for _, p := range pairs {
			if !p.tryAt(k) {
				return
			}
		}
	}
	w.t.Errorf("%q sends more than %d requests", call.text, maxRequests)
}

func (w *world) of(text string) *process { return w.processes[text[0]] }
