package locktest

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fencelock/fencelock"
)

// taskEnv is the environment variable that turns a test binary into a worker
// process. It contains a workerTask as JSON.
const taskEnv = "FENCELOCK_LOCKTEST_WORKER"

// workerTask says what a worker process does. With Goroutines = 0, it holds the
// lock until it is killed. Otherwise, that many goroutines acquire and release the
// lock again and again until Duration has passed.
type workerTask struct {
	Name       string
	TTL        time.Duration
	Goroutines int
	Passes     int
	Duration   time.Duration
}

// Self returns a command that starts this test binary as another process, for
// [Backend].Worker. Use env to tell that process how to reach the server.
func Self(env ...string) *exec.Cmd {
	cmd := exec.Command(os.Args[0], "-test.run=^$")
	cmd.Env = append(os.Environ(), env...)
	cmd.Stderr = os.Stderr
	return cmd
}

// Work turns this process into a worker if the suite has started it with [Self].
// Then it does what the suite asks for, with a Locker from open, and exits. In any
// other process it returns at once. Call it at the beginning of TestMain.
func Work(open func(opts ...fencelock.Option) (Locker, error)) {
	text := os.Getenv(taskEnv)
	if text == "" {
		return
	}
	if err := runTask(text, open); err != nil {
		fmt.Fprintln(os.Stderr, "locktest: a worker process failed:", err)
		os.Exit(1)
	}
	os.Exit(0)
}

// runTask does the work of a worker process. It reports to the suite on its
// standard output, in lines of a word and a number:
//
//	ready TOKEN   it holds the lock (TOKEN is 0 if it is about to compete for it)
//	lost TOKEN    it has been notified that the lock is lost
//	done N        it has competed for the lock and got it N times
//
// A competing worker starts when it reads a line. When the suite ends, the standard
// input is closed, and a worker that holds the lock exits.
func runTask(text string, open func(opts ...fencelock.Option) (Locker, error)) error {
	var task workerTask
	if err := json.Unmarshal([]byte(text), &task); err != nil {
		return err
	}
	l, err := open(fencelock.TTL(task.TTL), fencelock.Passes(task.Passes))
	if err != nil {
		return err
	}
	in := bufio.NewReader(os.Stdin)
	if task.Goroutines == 0 {
		lock, err := l.Acquire(context.Background(), task.Name)
		if err != nil {
			return err
		}
		fmt.Println("ready", lock.Token())
		go func() {
			<-lock.Lost()
			fmt.Println("lost", lock.Token())
		}()
		_, _ = io.Copy(io.Discard, in)
		return lock.Release(context.Background())
	}
	fmt.Println("ready", 0)
	if _, err := in.ReadString('\n'); err != nil {
		return err
	}
	n, err := compete(l, task)
	if err != nil {
		return err
	}
	// The suite kills the process when it has read "done", so close the Locker first.
	if err := l.Close(context.Background()); err != nil {
		return err
	}
	fmt.Println("done", n)
	return nil
}

// compete lets several goroutines acquire the same lock again and again. It returns
// how often they got it.
func compete(l fencelock.Locker, task workerTask) (int64, error) {
	var acquired atomic.Int64
	var failure atomic.Pointer[error]
	var running sync.WaitGroup
	end := time.Now().Add(task.Duration)
	for range task.Goroutines {
		running.Go(func() {
			for time.Now().Before(end) {
				lock, err := l.Acquire(context.Background(), task.Name)
				if err == nil {
					if time.Now().Before(end) {
						acquired.Add(1)
					}
					err = lock.Release(context.Background())
				}
				if err != nil {
					failure.Store(&err)
					return
				}
			}
		})
	}
	running.Wait()
	if err := failure.Load(); err != nil {
		return 0, *err
	}
	return acquired.Load(), nil
}

// worker is a worker process, as the suite sees it.
type worker struct {
	cmd *exec.Cmd
	in  io.WriteCloser
	out *bufio.Reader
}

// startWorker starts a worker process, which is killed at the end of the case.
func (t *tester) startWorker(task workerTask) *worker {
	cmd := t.backend.Worker(t)
	text, err := json.Marshal(task)
	if err != nil {
		t.Fatal(err)
	}
	if cmd.Env == nil {
		cmd.Env = os.Environ()
	}
	cmd.Env = append(cmd.Env, taskEnv+"="+string(text))
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	if inErr != nil || outErr != nil {
		t.Fatal("cannot connect to a worker process:", inErr, outErr)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal("cannot start a worker process:", err)
	}
	w := &worker{cmd, in, bufio.NewReader(out)}
	t.Cleanup(w.kill)
	return w
}

// startReadyWorker starts a worker process and waits until it is ready. If it holds
// the lock, the number is its token.
func (t *tester) startReadyWorker(task workerTask) (*worker, int64) {
	w := t.startWorker(task)
	n, err := w.read("ready")
	if err != nil {
		t.Fatal(err)
	}
	return w, n
}

// read waits for the next line of the worker. It returns the number in the line, or
// an error if the line does not begin with word.
func (w *worker) read(word string) (int64, error) {
	line, err := w.out.ReadString('\n')
	if err != nil {
		return 0, fmt.Errorf("a worker process ended before it printed %q (its errors are in the output of this test): %w", word, err)
	}
	var got string
	var n int64
	if _, err := fmt.Sscan(line, &got, &n); err != nil || got != word {
		return 0, fmt.Errorf("a worker process printed %q, want %q and a number; does TestMain call Work before it prints anything?", line, word)
	}
	return n, nil
}

// kill ends the process at once, without giving it a chance to release its lock.
func (w *worker) kill() {
	_ = w.cmd.Process.Kill()
	_ = w.cmd.Wait()
}
