//go:build unix

package main

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"os"
	"strconv"
	"syscall"
	"time"

	"github.com/fencelock/fencelock"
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
// kernel closes its socket, and the guard kills the program with everything below it. If
// fencelock is only stopped, the guard pauses the job when the lock is about to expire.

// An order is a message from fencelock to the guard.
type order struct {
	Command byte          // the number of a signal, or one of the following
	Valid   time.Duration // of the lock
}

const (
	// heartbeat only reports how long the lock is valid.
	heartbeat = 0

	// toGroup is added to the number of a signal that was sent to the process group of fencelock.
	toGroup = 0x80

	// stopLeftovers is stopAll, except that a pipeline gets no TERM.
	stopLeftovers = 0xfd

	// lockLost is stopAll, and tells the guard not to wait for a process that survives KILL, as one
	// of another user does. There is no lock left to keep for it.
	lockLost = 0xfe

	// stopAll sends TERM to the whole job, and KILL after the time of --grace.
	stopAll = 0xff
)

// The guard's messages begin with one of these letters.
const (
	cannotStart       = "E" // and the reason
	waitsFor          = "W" // and the names of the processes that the program has left
	waitsWithoutLimit = "U" // the same, if --linger does not count for them

	endOfMessage = "\x00"
)

// leftovers are the processes that the program has left.
type leftovers struct {
	names   string
	limited bool // by --linger
}

// job is a running program, as the process that holds the lock sees it.
type job struct {
	lock      fencelock.Lock
	socket    *os.File                  // connected to the guard
	ended     <-chan syscall.WaitStatus // how the guard has ended; its exit code is that of the program
	leftovers chan leftovers            // gets them if they outlive the program by quietWait
	failed    chan string               // see startError
	others    []int                     // processes below this one that do not belong to the job
	witness   *witness
}

// startJob starts a program that has our input and outputs. If the program has to be stopped, it has the time grace to end.
func startJob(lock fencelock.Lock, terminal terminal, grace time.Duration, argv, env []string) (_ *job, err error) {
	self, err := executable()
	if err != nil {
		return nil, err
	}
	adoptOrphans()
	// The guard names the leftovers again if the first signal comes later.
	j := &job{lock: lock, leftovers: make(chan leftovers, 2), failed: make(chan string, 1)}
	if _, err := syscall.Wait4(-1, nil, syscall.WNOHANG, nil); err != syscall.ECHILD {
		j.others = pids(descendants()) // a shell script had started them before it replaced itself by fencelock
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
	j.socket = os.NewFile(uintptr(sockets[1]), guardName)
	j.send(heartbeat) // first, so that the guard has a deadline even if we are stopped at once
	args := append([]string{guardName, strconv.Itoa(sockets[0]), grace.String()}, argv...)
	pid, err := syscall.ForkExec(self, args, &syscall.ProcAttr{
		Env: env, Files: []uintptr{0, 1, 2},
		// Without a terminal, the guard survives if somebody kills our whole group.
		Sys: &syscall.SysProcAttr{Setpgid: !terminal.exists()},
	})
	if err != nil {
		_ = j.socket.Close()
		return nil, fmt.Errorf("cannot start %s: %w", self, err)
	}
	j.ended = reap(pid)
	go j.listen() // ends with the guard
	return j, nil
}

// listen reads the guard's messages.
func (j *job) listen() {
	defer close(j.failed)
	for messages := bufio.NewReader(j.socket); ; {
		message, err := messages.ReadString(endOfMessage[0])
		if err != nil {
			return
		}
		if kind, text := message[:1], message[1:len(message)-1]; kind == cannotStart {
			j.failed <- text
		} else {
			j.leftovers <- leftovers{text, kind == waitsFor}
		}
	}
}

// forward sends signals and heartbeats to the guard until stop, which also ends the witness.
//
// The guard must hear of a renewal at once, because a needless pause can do harm: a shell with job
// control takes a command that has stopped for one that has ended, and begins the next.
func (j *job) forward(signals <-chan os.Signal, renewed <-chan struct{}) (stop func()) {
	done := make(chan struct{})
	beat := time.Tick(min(max(j.lock.Valid()/10, time.Millisecond), time.Second))
	go func() {
		for {
			select {
			case <-beat:
				j.send(heartbeat)
			case <-renewed:
				j.send(heartbeat)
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
func (j *job) send(command byte) {
	_ = binary.Write(j.socket, binary.NativeEndian, order{command, j.lock.Valid()})
}

// startError returns the reason why the guard could not start the program, or "" if it did. It must not be called before
// the guard has ended.
func (j *job) startError() string { return <-j.failed }

// exitCode returns the exit code of the program. If somebody has killed the guard, exitCode kills
// what the guard can no longer kill.
func (j *job) exitCode(guard syscall.WaitStatus) int {
	if guard.Signaled() {
		killUntilGone(func() []process { return descendants(j.others...) })
	}
	return exitCode(guard)
}
