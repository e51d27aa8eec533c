//go:build unix

package main

import (
	"errors"
	"os"
	"slices"
	"syscall"
	"time"
)

// process is a row of the system's table of processes.
type process struct {
	pid, parent, group, session int
	name                        string
	ignoresHUP, handlesTERM     bool
	detached                    bool // from this process, as by setsid or nohup
	stopped, zombie             bool
	interruptible               bool // a signal takes effect as soon as the process gets a CPU
}

// isOrphan reports whether q is our child. Apart from the program, the guard has only adopted ones.
func (q process) isOrphan() bool { return q.parent == os.Getpid() }

// pids returns the pids of the processes that still run.
func pids(processes []process) (running []int) {
	for _, q := range processes {
		if !q.zombie {
			running = append(running, q.pid)
		}
	}
	return running
}

// descendants returns the processes below this one, except those given and their own.
func descendants(except ...int) []process {
	table, _ := processesBelow(except...)
	return table
}

// send sends a signal to processes and reports whether it has reached any of them.
func send(pids []int, s syscall.Signal) (reached bool) {
	for _, pid := range pids {
		reached = syscall.Kill(pid, s) == nil || reached
	}
	return reached
}

const (
	// hangWait is how long freeze waits for a process that is not interruptible, such as one in
	// disk sleep or vfork, or whose state we cannot see.
	hangWait = 200 * time.Millisecond

	// freezeLimit is how long it waits for the others, which may get no CPU on a busy machine.
	freezeLimit = 5 * time.Second
)

// freeze stops all processes, and returns their pids. If we signalled running processes one by one,
// the reader of a pipe could take the death of its writer for the end of its input, and commit half
// a dump.
//
// The table is no snapshot: a process can start a child and stop while we read. So freeze reads
// until two reads in a row have found no process to wait for. A read that begins after freezeLimit
// is the last, even if some processes still run.
func freeze(all func() []process) []int {
	settled := false
	for began := time.Now(); ; time.Sleep(time.Millisecond) {
		waited := time.Since(began) // before the read, so that a slow first read is never the last
		table := all()
		pending := false
		for _, q := range table {
			if !q.stopped && !q.zombie && syscall.Kill(q.pid, syscall.SIGSTOP) == nil {
				pending = pending || q.interruptible || waited < hangWait
			}
		}
		if settled && !pending || waited > freezeLimit {
			return pids(table)
		}
		settled = !pending
	}
}

// thaw undoes freeze. Children come first, because a parent such as su must not find one stopped.
func thaw(pids []int) {
	for _, pid := range slices.Backward(pids) {
		_ = syscall.Kill(pid, syscall.SIGCONT)
	}
}

// killUntilGone repeats KILL until no process is left. It gives up after ten seconds: what is left
// then hangs inside the kernel and ends when it leaves it.
func killUntilGone(all func() []process) {
	for end := time.Now().Add(10 * time.Second); time.Now().Before(end) && send(freeze(all), syscall.SIGKILL); {
		time.Sleep(20 * time.Millisecond)
	}
}

// reap returns how the child pid ends. It also collects all other children, as process 1 must do
// for orphans.
func reap(pid int) <-chan syscall.WaitStatus {
	ended := make(chan syscall.WaitStatus, 1)
	go func() { // ends with the last child
		for {
			var status syscall.WaitStatus
			child, err := syscall.Wait4(-1, &status, 0, nil)
			if child == pid {
				ended <- status
			} else if err != nil && !errors.Is(err, syscall.EINTR) {
				return
			}
		}
	}()
	return ended
}

func exitCode(s syscall.WaitStatus) int {
	if s.Signaled() {
		return exitSignal + int(s.Signal())
	}
	return s.ExitStatus()
}
