package testpairs

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

// maxRequests is more than any call sends in a trial.
const maxRequests = 50

// A pair is one call of A and one script.
type pair struct {
	*world
	scene  scene
	call   step
	script []step
	serial []string // the stories of the serial orders, as far as they were needed
}

// tryAt holds the call back before its request k, and the script's last step before each of its
// requests j in turn. It reports false if the call has no request k.
func (p *pair) tryAt(k int) bool {
	firstJ := 2
	if testing.Short() {
		firstJ = maxRequests
	}
	for j := firstJ; j <= maxRequests; j++ {
		t := p.newTrial(p.scene, false)
		callHeld, scriptHeld := t.race(p.call, k, p.script, j)
		story := t.finish(p.call, p.script)
		if !callHeld {
			return false
		}
		p.races++
		if !t.unsupported.Load() && !p.isSerial(story) && !p.isAllowed(story) {
			where := fmt.Sprintf("A held back before request %d", k)
			if scriptHeld {
				where += fmt.Sprintf(", and the script's last call before request %d", j)
			}
			p.t.Errorf("with %s:\n  %s\nbut the serial orders give:\n  %s", where, story, strings.Join(p.serial, "\n  "))
		}
		if !scriptHeld {
			break
		}
	}
	return true
}

// isSerial reports whether a serial order gives story. It runs only those that it needs.
func (p *pair) isSerial(story string) bool {
	for n := len(p.serial); n <= len(p.script) && !slices.Contains(p.serial, story); n++ {
		t := p.newTrial(p.scene, true)
		t.run(slices.Concat(p.scene.cue, p.script[:n], []step{p.call}, p.script[n:])...)
		p.serial = append(p.serial, t.finish(p.call, p.script))
	}
	return slices.Contains(p.serial, story)
}

// isAllowed reports whether an exception allows a story for which isSerial has reported false.
func (p *pair) isAllowed(story string) bool {
	restIsSerial := p.isSerialWithoutView(story)
	for _, e := range p.Allowed {
		if e.onlyError != nil && !p.isRightWithout(e.onlyError, story) {
			continue
		}
		if e.pattern.MatchString(story) && (restIsSerial || !e.onlyView) {
			p.t.Logf("allowed by the comment of %s: %s", e.comment, story)
			return true
		}
	}
	return false
}

// isRightWithout reports whether story has the error, and without it would be serial, except for a
// view that is allowed. No other exception applies, because a call that failed must do no harm.
func (p *pair) isRightWithout(errorText *regexp.Regexp, story string) bool {
	rest := errorText.ReplaceAllString(story, "")
	allowsView := func(e Exception) bool { return e.onlyView && e.pattern.MatchString(rest) }
	return rest != story && (slices.Contains(p.serial, rest) ||
		p.isSerialWithoutView(rest) && slices.ContainsFunc(p.Allowed, allowsView))
}

func (p *pair) isSerialWithoutView(story string) bool {
	return slices.ContainsFunc(p.serial, func(s string) bool { return withoutView(s) == withoutView(story) })
}

// patience is how long a call may wait for one that is held back, which then goes on. If only a
// stall was the reason, the trial tries another interleaving, which must be right, too.
const patience = 300 * time.Millisecond

// race runs the script before request k of call, and lets call finish before request j of the
// script's last step. It reports whether each of the two has got as far as that request.
func (t *trial) race(call step, k int, script []step, j int) (callHeld, scriptHeld bool) {
	if t.unsupported.Load() {
		return false, false
	}
	cued := make(chan struct{})
	a := t.of(call.text).gate.start(k, func() {
		t.run(t.cue...)
		close(cued)
		t.run(call)
	})
	defer a.finish()
	<-cued
	if !a.isHeldBack() {
		return false, false
	}

	impatient := time.AfterFunc(patience, a.open)
	defer impatient.Stop()
	last := script[len(script)-1]
	for _, s := range script[:len(script)-1] {
		t.run(s)
		impatient.Reset(patience)
	}
	b := t.of(last.text).gate.start(j, func() { t.run(last) })
	defer b.finish()
	if !b.isHeldBack() {
		return true, false
	}
	defer time.AfterFunc(patience, b.open).Stop()
	a.finish()
	return true, true
}
