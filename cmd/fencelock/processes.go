//go:build unix

package main

import (
	"errors"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// process is a row of the system's table of processes.
type process struct {
	pid, parent, group int
	name               string
	ignores, handles   signalSet
	detached           bool // from this process, as by setsid or nohup
	zombie             bool
}

// isOrphan reports whether q is our child. Apart from the program, the guard has only adopted ones.
func (q process) isOrphan() bool { return q.parent == os.Getpid() }

// signalSet has a bit for each signal up to 31.
type signalSet uint32

func (set signalSet) has(s unix.Signal) bool { return set&(1<<(s-1)) != 0 }

// pids returns the pids of the processes that still run.
func pids(processes []process) (running []int) {
	for _, q := range processes {
		if !q.zombie {
			running = append(running, q.pid)
		}
	}
	return running
}

// descendants returns the running processes below this one, except those given and their own.
func descendants(except ...int) []int {
	table, _ := processesBelow(except...)
	return pids(table)
}

func terminate(pid int) {
	_ = unix.Kill(pid, unix.SIGTERM)
	_ = unix.Kill(pid, unix.SIGCONT) // a stopped process gets the first signal only now
}

// send sends a signal to processes and reports whether it has reached any of them.
func send(pids []int, s syscall.Signal) (reached bool) {
	for _, pid := range pids {
		reached = syscall.Kill(pid, s) == nil || reached
	}
	return reached
}

// killUntilGone repeats KILL, because a process can start others at the same moment. It gives up
// after ten seconds: what is left then hangs inside the kernel and ends when it leaves it.
func killUntilGone(all func() []int) {
	for end := time.Now().Add(10 * time.Second); time.Now().Before(end) && sendTogether(all(), syscall.SIGKILL); {
		time.Sleep(20 * time.Millisecond)
	}
}

// child is a child process that has ended.
type child struct {
	pid    int
	status syscall.WaitStatus
}

// reapAll collects all children, as process 1 must do for orphans. It closes the channel when none
// is left.
func reapAll() <-chan child {
	children := make(chan child)
	go func() {
		defer close(children)
		for {
			var status unix.WaitStatus
			pid, err := unix.Wait4(-1, &status, 0, nil)
			if err == nil {
				children <- child{pid, syscall.WaitStatus(status)}
			} else if !errors.Is(err, unix.EINTR) {
				return
			}
		}
	}()
	return children
}

// reap returns how the child pid ends. It also collects all other children.
func reap(pid int) <-chan syscall.WaitStatus {
	ended := make(chan syscall.WaitStatus, 1)
	go func() { // ends with the last child
		for c := range reapAll() {
			if c.pid == pid {
				ended <- c.status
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
