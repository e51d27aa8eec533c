package locktest

import (
	"context"
	"fmt"
	"runtime/pprof"
	"strings"
)

// countGoroutines returns a function that counts the goroutines which the case starts from here on,
// directly or not. They inherit a profiler label, so tests that run in parallel do not count.
func (t *tester) countGoroutines() func() int {
	const key = "locktest"
	value := fmt.Sprint(lastName.Add(1))
	pprof.SetGoroutineLabels(pprof.WithLabels(context.Background(), pprof.Labels(key, value)))
	count := func() (total int) {
		// The profile has a paragraph for each stack: "COUNT @ ADDRESS…", then "# labels: {…}".
		var profile strings.Builder
		if err := pprof.Lookup("goroutine").WriteTo(&profile, 1); err != nil {
			t.Fatal(err)
		}
		n := 0
		for line := range strings.Lines(profile.String()) {
			if !strings.HasPrefix(line, "#") {
				_, _ = fmt.Sscanf(line, "%d @", &n) // the heading and empty lines have no count
			} else if strings.Contains(line, fmt.Sprintf("%q:%q", key, value)) {
				total += n
			}
		}
		return total
	}
	if count() == 0 {
		t.Fatal("locktest: the goroutine profile of this version of Go does not show the calling goroutine")
	}
	return count
}
