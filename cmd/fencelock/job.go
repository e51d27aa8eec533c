//go:build unix

package main

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// The program does not run directly below the process that holds the lock. Two more processes of
// the same executable help that process:
//
//	fencelock run       holds the lock (this file)
//	├ lock-witness      tells a signal to fencelock from one to its process group (witness.go)
//	└ fencelock-guard   starts the program, passes signals on, and ends with the job (guard.go)
//	  └ PROGRAM         and everything that it starts, together "the job" (program.go)
//
// The guard makes sure that nothing goes on without the lock, even if somebody kills fencelock with
// KILL. The two are connected by a pair of sockets. When fencelock ends, for whatever reason, the
// kernel closes its socket, and the guard kills the program with everything below it.

// Each byte that fencelock sends to the guard is a command: the number of a signal, or one of these.
const (
	// toGroup is added to the number of a signal that was sent to the process group of fencelock.
	toGroup = 0x80

	// lockLost tells the guard not to wait for a process that survives KILL, as one of another user
	// does. There is no lock left to keep for it.
	lockLost = 0xfe

	// stopAll sends TERM to the whole job, and KILL after the time of --grace.
	stopAll = 0xff
)

// The guard sends at most one message, which begins with one of these.
const (
	cannotStart = "E" // and the reason
	waitsFor    = "W" // and the names of the processes that the program has left
)

// job is a running program, as the process that holds the lock sees it.
type job struct {
	socket    int                       // connected to the guard
	ended     <-chan syscall.WaitStatus // how the guard has ended; its exit code is that of the program
	leftovers chan string               // gets their names if they outlive the program by quietWait
	failed    chan string               // see startError
	others    []int                     // processes below this one that do not belong to the job
	witness   *witness
}

// startJob starts a program that has our input and outputs. If the program has to be stopped, it has the time grace to end.
func startJob(terminal terminal, grace time.Duration, argv, env []string) (_ *job, err error) {
	self, err := executable()
	if err != nil {
		return nil, err
	}
	adoptOrphans()
	j := &job{leftovers: make(chan string, 1), failed: make(chan string, 1)}
	if _, err := syscall.Wait4(-1, nil, syscall.WNOHANG, nil); err != syscall.ECHILD {
		j.others = descendants() // a shell script had started them before it replaced itself by fencelock
	}
	// The witness comes first, so that it does not inherit the guard's socket.
	if j.witness, err = startWitness(self, env); err != nil {
		return nil, fmt.Errorf("cannot start %s: %w", self, err)
	}
	defer func() {
		if err != nil {
			j.witness.dismiss()
		}
	}()
	sockets, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
	if err != nil {
		return nil, err
	}
	defer syscall.Close(sockets[0])
	syscall.CloseOnExec(sockets[1]) // if the guard had it too, the connection would never be closed
	args := append([]string{guardName, strconv.Itoa(sockets[0]), grace.String()}, argv...)
	pid, err := syscall.ForkExec(self, args, &syscall.ProcAttr{
		Env: env, Files: []uintptr{0, 1, 2},
		// Without a terminal, the guard survives if somebody kills our whole group.
		Sys: &syscall.SysProcAttr{Setpgid: !terminal.exists()},
	})
	if err != nil {
		_ = syscall.Close(sockets[1])
		return nil, fmt.Errorf("cannot start %s: %w", self, err)
	}
	j.socket, j.ended = sockets[1], reap(pid)
	go j.listen() // ends with the guard
	return j, nil
}

// listen reads the guard's message.
func (j *job) listen() {
	defer close(j.failed)
	buffer := make([]byte, 8192)
	n, _ := unix.Read(j.socket, buffer)
	message := string(buffer[:max(n, 0)])
	if names, ok := strings.CutPrefix(message, waitsFor); ok {
		j.leftovers <- names
	} else if reason, ok := strings.CutPrefix(message, cannotStart); ok {
		j.failed <- reason
	}
}

// forward passes signals on to the guard until stop is called, which also ends the witness.
func (j *job) forward(signals <-chan os.Signal) (stop func()) {
	done := make(chan struct{})
	go func() {
		for {
			select {
			case s := <-signals:
				for _, command := range j.witness.commands(s, signals) {
					j.send(command)
				}
			case <-done:
				return
			}
		}
	}()
	return func() {
		j.witness.dismiss()
		done <- struct{}{}
	}
}

// send fails only if the guard has ended.
func (j *job) send(command byte) { _, _ = syscall.Write(j.socket, []byte{command}) }

// startError returns the reason why the guard could not start the program, or "" if it did. It must not be called before
// the guard has ended.
func (j *job) startError() string { return <-j.failed }

// exitCode returns the exit code of the program. If somebody has killed the guard, exitCode kills
// what the guard can no longer kill.
func (j *job) exitCode(guard syscall.WaitStatus) int {
	if guard.Signaled() {
		killUntilGone(func() []int { return descendants(j.others...) })
	}
	return exitCode(guard)
}
