package testpairs

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/test/testlock"
)

// A trial is one run of a call and a script.
type trial struct {
	*world
	scene
	ctx         context.Context //nolint:containedctx // it ends a trial that hangs
	name        string
	serial      bool
	token       fencelock.Token     // the latest of the set-up
	seen        fencelock.Token     // by C's Status
	wake        func(*trial) string // awaits the waiter
	stopWaiter  func()
	unsupported atomic.Bool

	mu      sync.Mutex
	locks   map[string]fencelock.Lock // by their holder, whose first letter is the process
	results map[string]string         // by the text of the step
}

func (w *world) newTrial(s scene, serial bool) *trial {
	w.trials++
	t := &trial{
		world: w, ctx: testlock.Long(w.t), name: rand.Text(), serial: serial, scene: s,
		stopWaiter: func() {}, locks: map[string]fencelock.Lock{}, results: map[string]string{},
	}
	t.run(s.setUp...)
	for _, lock := range t.locks {
		t.token = max(t.token, lock.Token())
	}
	return t
}

func (t *trial) run(steps ...step) {
	for _, s := range steps {
		result := s.do(t)
		t.mu.Lock()
		t.results[s.text] = result
		t.mu.Unlock()
	}
}

func (t *trial) hasRun(s step) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.results[s.text] != ""
}

// finish looks at the final state and cleans up. It returns the story of the trial, which has the
// names of holders in the place of tokens.
func (t *trial) finish(call step, script []step) string {
	t.stopWaiter()
	end := []step{status("D"), takes("D")}
	t.run(end...)
	holders := slices.Sorted(maps.Keys(t.locks))
	for _, holder := range holders {
		if !t.hasRun(releases(holder)) {
			end = append(end, releases(holder))
			t.run(releases(holder))
		}
	}
	if s, err := t.of("D").Status(t.ctx, t.name); err != nil || s.Held {
		end = append(end, step{text: "it stays held"})
		_ = t.of("D").Break(t.ctx, t.name, s.Token)
		for _, lock := range t.locks {
			lease.RenewNow(lock) // or Close could wait for the end of MinHold
		}
	}
	if t.hasRun(closes) {
		t.open('A')
	}
	story := fmt.Sprintf("%s | %s | %s | %s | tokens:", t.tell(slices.Concat(t.setUp, t.cue)...), t.tell(call), t.tell(script...), t.tell(end...))
	holders = slices.DeleteFunc(holders, func(h string) bool { return t.locks[h].Name() != t.name })
	slices.SortStableFunc(holders, func(a, b string) int { return cmp.Compare(t.locks[a].Token(), t.locks[b].Token()) })
	for _, holder := range holders {
		story += fmt.Sprintf(" #%d", t.locks[holder].Token())
	}
	return tokenText.ReplaceAllStringFunc(story, func(text string) string { return t.ownersOf(text, holders) })
}

// tokenText is a token in a result, and maybe the process that Status has named with it.
var tokenText = regexp.MustCompile(`#(\d+)(?:@(\w?))?`)

func (t *trial) ownersOf(text string, holders []string) string {
	match := tokenText.FindStringSubmatch(text)
	owners := slices.DeleteFunc(slices.Clone(holders), func(h string) bool { return t.locks[h].Token().String() != match[1] })
	switch {
	case match[1] == "0":
		return "no token"
	case len(owners) == 0:
		return "an unknown token"
	case !strings.Contains(strings.Join(owners, ""), match[2]):
		return strings.Join(owners, "=") + " with the Holder " + match[2]
	}
	return strings.Join(owners, "=")
}

func (t *trial) tell(steps ...step) string {
	var parts []string
	for _, s := range steps {
		parts = append(parts, strings.TrimSuffix(s.text+": "+cmp.Or(t.results[s.text], "ok"), ": ok"))
	}
	return strings.Join(parts, ", ")
}

func (t *trial) resultOf(err error) string {
	switch {
	case err == nil:
		return "ok"
	case errors.Is(err, fencelock.ErrHeld):
		return "held"
	case errors.Is(err, fencelock.ErrLost):
		return "lost"
	case errors.Is(err, errors.ErrUnsupported):
		t.unsupported.Store(true)
	}
	return strings.ReplaceAll(err.Error(), t.name, "x")
}

// got notes the result of an Acquire.
func (t *trial) got(holder string, lock fencelock.Lock, err error) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	if err == nil {
		t.locks[holder] = lock
	}
	return t.resultOf(err)
}

func (t *trial) lockOf(holder string) fencelock.Lock {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.locks[holder]
}
