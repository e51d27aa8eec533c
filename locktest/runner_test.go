package locktest

import (
	"bytes"
	"context"
	"errors"
	"os"
	"os/exec"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/fencelock/fencelock"
)

// stalledFor returns a detector that has seen these stalls, as offsets from start, and no others.
func stalledFor(start time.Time, offsets ...[2]time.Duration) *stallDetector {
	d := &stallDetector{due: time.Now().Add(time.Hour)}
	for _, o := range offsets {
		d.stalls = append(d.stalls, stall{start.Add(o[0]), start.Add(o[1])})
	}
	return d
}

func TestOnlyALongStallExcusesALoss(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		ttl     time.Duration
		stalls  [][2]time.Duration
		excused bool
	}{
		"no stall":                  {time.Second, nil, false},
		"a short stall":             {time.Second, [][2]time.Duration{{0, 200 * ms}}, false},
		"a long stall":              {time.Second, [][2]time.Duration{{0, 600 * ms}}, true},
		"a lock with a long TTL":    {longTTL, [][2]time.Duration{{0, 5000 * ms}}, false},
		"two stalls within one TTL": {time.Second, [][2]time.Duration{{0, 200 * ms}, {400 * ms, 600 * ms}}, true},
		"two stalls far apart":      {time.Second, [][2]time.Duration{{0, 200 * ms}, {2000 * ms, 2200 * ms}}, false},
		"a stall before the run":    {time.Second, [][2]time.Duration{{-900 * ms, 100 * ms}}, false},
	} {
		began := time.Now().Add(-time.Minute)
		run := &tester{T: t, began: began, shortestTTL: c.ttl, stalls: stalledFor(began, c.stalls...)}
		premise := run.run(testCase{run: (*tester).repeatIfStalled})
		if excused := premise != ""; excused != c.excused {
			t.Errorf("%s: excused = %t, want %t", name, excused, c.excused)
		}
	}
}

// stalledRun returns a run whose process has stalled for most of a TTL.
func stalledRun(t *testing.T) *tester {
	began := time.Now().Add(-time.Minute)
	return &tester{T: t, began: began, shortestTTL: time.Second, stalls: stalledFor(began, [2]time.Duration{0, 900 * time.Millisecond})}
}

// zeroTokens is a Locker, and its lock, whose token is 0.
type zeroTokens struct {
	Locker
	fencelock.Lock
}

func (z zeroTokens) Acquire(context.Context, string, ...fencelock.Option) (fencelock.Lock, error) {
	return z, nil
}
func (zeroTokens) Token() fencelock.Token { return 0 }
func (zeroTokens) Valid() time.Duration   { return time.Hour }

func TestAStallExcusesAFailedAcquireButNoWrongLock(t *testing.T) {
	excuses := func(err error) bool {
		return stalledRun(t).run(testCase{run: func(t *tester) { t.repeatIfStallExplains(err) }}) != ""
	}
	if !excuses(errors.New("a timeout")) {
		t.Error("a stall does not excuse a timeout")
	}
	if _, err := acquireAndCheck(zeroTokens{}, "x"); err == nil || excuses(err) {
		t.Errorf("a stall excuses the token 0: %v", err)
	}
	behindTimeouts := forEach([]string{"a", "b", "c", "d", "wrong"}, 1, func(name string) error {
		if name == "wrong" {
			return errWrongLock
		}
		return context.DeadlineExceeded
	})
	if excuses(behindTimeouts) {
		t.Errorf("a stall excuses a wrong lock after several timeouts: %v", behindTimeouts)
	}
}

// A failure cannot be taken back, so a child process runs the case.
func TestACaseFailsOnTheTokenZeroAfterAStall(t *testing.T) {
	const childEnv = "FENCELOCK_TEST_MUST_FAIL"
	for name, acquire := range map[string]func(*tester){
		"acquire":    func(t *tester) { t.acquire(zeroTokens{}, "x") },
		"acquireAll": func(t *tester) { t.acquireAll(zeroTokens{}, []string{"x", "y"}) },
	} {
		t.Run(name, func(t *testing.T) {
			if os.Getenv(childEnv) != "" {
				stalledRun(t).run(testCase{run: acquire})
				return
			}
			child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
			child.Env = append(os.Environ(), childEnv+"=1")
			if out, err := child.CombinedOutput(); err == nil || !bytes.Contains(out, []byte("token 0")) {
				t.Errorf("the case ended with %v, want a failure that names the token 0:\n%s", err, out)
			}
		})
	}
}

func TestTheLastRunGoesOnToItsFailureAfterAStall(t *testing.T) {
	runs, wentOn := 0, false
	stalled := stalledRun(t)
	runCase(t, testCase{run: func(t *tester) {
		runs++
		t.began, t.shortestTTL = stalled.began, stalled.shortestTTL
		t.repeatIfStalled()
		wentOn = true
	}}, Backend{}, stalled.stalls)
	if runs != maxRuns || !wentOn {
		t.Errorf("after %d runs, the case went on: %t; want %d runs and true", runs, wentOn, maxRuns)
	}
}

func TestARepeatedCaseIsCleanedUpFirst(t *testing.T) {
	var steps []string
	runCase(t, testCase{run: func(t *tester) {
		first := len(steps) == 0
		steps = append(steps, "run")
		t.Cleanup(func() { steps = append(steps, "cleanup") })
		if first {
			t.repeat("this is the first run")
		}
	}}, Backend{}, nil)
	if want := []string{"run", "cleanup", "run", "cleanup"}; !slices.Equal(steps, want) {
		t.Errorf("the steps were %q, want %q", steps, want)
	}
}

func TestTheLastRunWaitsUntilNoOtherCaseRuns(t *testing.T) {
	otherBegan, lastBegan := make(chan struct{}), make(chan struct{})
	var other sync.WaitGroup
	other.Go(func() {
		runCase(t, testCase{run: func(t *tester) {
			close(otherBegan)
			select {
			case <-lastBegan:
				t.Error("the last run of a case began while another case was running")
			case <-time.After(200 * time.Millisecond):
			}
		}}, Backend{}, nil)
	})
	<-otherBegan
	runCase(t, testCase{run: func(t *tester) {
		if !t.lastRun {
			t.repeat("this is not the last run")
		}
		close(lastBegan)
	}}, Backend{}, nil)
	other.Wait()
}
