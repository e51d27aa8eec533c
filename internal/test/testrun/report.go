package main

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"
)

// missingPrefix begins the line that testserver.Missing prints when it skips a test.
const missingPrefix = "SKIPPED: "

// report prints results as they come, and what is still running if none comes for a while.
type report struct {
	out   io.Writer
	began time.Time

	mu      sync.Mutex
	silence *time.Timer // nil after end
	running []string
	passed  int
	failed  []string
	missing []string
}

func startReport(out io.Writer) *report {
	r := &report{out: out, began: time.Now()}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.silence = time.AfterFunc(progressInterval, func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		if r.silence != nil {
			r.printLocked("...   %s (after %.0f s)\n", strings.Join(r.running, ", "), time.Since(r.began).Seconds())
		}
	})
	return r
}

func (r *report) printLocked(format string, args ...any) {
	_, _ = fmt.Fprintf(r.out, format, args...)
	r.silence.Reset(progressInterval)
}

// begin shows what as running until done is called.
func (r *report) begin(what string) (done func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.running = append(r.running, what)
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.running = slices.DeleteFunc(r.running, func(s string) bool { return s == what })
	}
}

func (r *report) failure(what, output string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.failed = append(r.failed, what+failedTests(output))
	r.printLocked("%s\nFAIL  %s\n", excerpt(output), what)
}

// result reports the end of go test in dir.
func (r *report) result(dir string, took time.Duration, output string, err error) {
	if err != nil {
		r.failure(dir, output+err.Error())
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	note := ""
	for line := range strings.Lines(output) {
		if why, ok := strings.CutPrefix(line, missingPrefix); ok {
			r.missing = append(r.missing, strings.TrimSpace(why))
			note = "  (some tests left out)"
		}
	}
	r.passed++
	r.printLocked("ok    %-28s %5.1fs%s\n", dir, took.Seconds(), note)
}

// end prints the summary, and reports whether there were tests and all of them passed.
func (r *report) end() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.printLocked("%d packages passed and %d failed in %.0f s.\n", r.passed, len(r.failed), time.Since(r.began).Seconds())
	if len(r.failed) > 0 {
		r.printLocked("Failed:\n  %s\n", strings.Join(r.failed, "\n  "))
	}
	if len(r.missing) > 0 {
		slices.Sort(r.missing)
		r.printLocked("Tests were left out, because this machine lacks what they need:\n  %s\n",
			strings.Join(slices.Compact(r.missing), "\n  "))
		r.printLocked("CONTRIBUTING.md lists the packages for each system.\n")
	}
	r.silence.Stop()
	r.silence = nil
	return r.passed > 0 && len(r.failed) == 0
}
