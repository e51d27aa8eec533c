package locktest

import (
	"os/exec"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testshort"
	"github.com/fencelock/fencelock/mem"
)

func TestMain(m *testing.M) {
	Work(func(opts ...fencelock.Option) (Locker, error) { return mem.New(mem.NewServer(), opts...) })
	testshort.ByDefault()
	goleak.VerifyTestMain(m)
}

// newWorkerTester returns a tester that can start worker processes. Each process
// has its own server in memory, so they do not share any locks. These tests check
// only how the suite talks to its processes.
func newWorkerTester(t *testing.T) *tester {
	run := &tester{T: t, backend: Backend{Worker: func(testing.TB) *exec.Cmd { return Self("ANY=thing") }}}
	t.Cleanup(run.runCleanups)
	return run
}

func TestWorkersCompete(t *testing.T) {
	counts := runContest(newWorkerTester(t), 3, workerTask{
		Name: "n", TTL: longTTL, Goroutines: 4, Duration: 500 * time.Millisecond,
	})
	if len(counts) != 3 {
		t.Fatalf("got the results of %d processes, want 3: %v", len(counts), counts)
	}
	for _, n := range counts {
		if n == 0 {
			t.Errorf("a process never got its lock, although no other process uses it: %v", counts)
		}
	}
}

func TestWorkerHoldsLockUntilKilled(t *testing.T) {
	w, token := newWorkerTester(t).startReadyWorker(workerTask{Name: "n", TTL: longTTL})
	if token <= 0 {
		t.Errorf("the worker holds a lock with token %d, want a positive token", token)
	}
	w.kill()
	if _, err := w.read("lost"); err == nil {
		t.Error("a worker still printed something after it was killed")
	}
}

func TestWorkerFailsWithInvalidTask(t *testing.T) {
	w := newWorkerTester(t).startWorker(workerTask{Name: "n", TTL: -1})
	if _, err := w.read("ready"); err == nil {
		t.Error("a worker with a negative TTL printed that it is ready")
	}
}
