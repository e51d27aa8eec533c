package testserver

import (
	"fmt"
	"os"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/fencelock/fencelock/internal/test/testshort"
)

// Main is the body of TestMain in packages that use this one: it runs the worker that the process was started for, or
// else the tests; then it stops the shared servers and fails if a goroutine is left. It does not return.
// The tests are short by default; see testshort.ByDefault.
func Main(m *testing.M, opts ...goleak.Option) {
	if name := os.Getenv(workerEnv); name != "" {
		os.Exit(runWorker(name))
	}
	shared.mu.Lock()
	shared.main = true
	shared.mu.Unlock()
	testshort.ByDefault()
	code := m.Run()
	shared.stop()
	if code == 0 {
		// go-redis sleeps for a second between two dials, and only then sees that it is closed. Find
		// itself waits for less.
		err := goleak.Find(opts...)
		for end := time.Now().Add(10 * time.Second); err != nil && time.Now().Before(end); {
			err = goleak.Find(opts...)
		}
		if err != nil {
			fmt.Fprintf(os.Stderr, "testserver: %v\n", err)
			code = 1
		}
	}
	os.Exit(code)
}
