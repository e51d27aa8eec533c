package locktest

import (
	"slices"
	"testing"
	"time"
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
