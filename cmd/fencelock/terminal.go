//go:build unix

package main

import (
	"os"
	"os/signal"
	"syscall"
	"time"
)

// terminal is a file descriptor of our controlling terminal, or -1 if we have none, as under cron.
//
// If there is one, the program stays in our process group, and both share the terminal, as with
// "timeout --foreground". So the program can read from it, Ctrl-C and Ctrl-Z reach it, and a shell
// gets the terminal back afterwards. If there is none, the program gets its own group.
type terminal int

func openTerminal() terminal {
	fd, err := syscall.Open("/dev/tty", syscall.O_RDONLY|syscall.O_NOCTTY|syscall.O_NONBLOCK|syscall.O_CLOEXEC, 0)
	if err != nil {
		return -1
	}
	return terminal(fd)
}

func (t terminal) exists() bool { return t >= 0 }

// isClosed reports whether we had a terminal, and it has hung up.
func (t terminal) isClosed() bool {
	_, err := t.foregroundGroup()
	return t.exists() && err != nil
}

// sends reports whether the terminal sends the signal to the program itself. It sends what the user
// types to all processes of the group in the foreground. If we passed that on, the program would get
// it twice, and many programs take a second Ctrl-C as an order to end at once.
func (t terminal) sends(s syscall.Signal) bool {
	switch s {
	case syscall.SIGINT, syscall.SIGQUIT, syscall.SIGWINCH:
		group, err := t.foregroundGroup()
		return err == nil && group == syscall.Getpgrp()
	}
	return false
}

// endingSignals ask a program to end.
var endingSignals = []os.Signal{syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM}

// catch returns a channel of all signals that we can pass on.
func catch(t terminal) <-chan os.Signal {
	signals := make(chan os.Signal, 64)
	for n := range 65 {
		s := syscall.Signal(n)
		switch s {
		case 0, 32, 33, syscall.SIGKILL, syscall.SIGSTOP: // nobody can
		case syscall.SIGCHLD, syscall.SIGURG, syscall.SIGPIPE, syscall.SIGTTIN, syscall.SIGTTOU: // they are about us
		case syscall.SIGSEGV, syscall.SIGBUS, syscall.SIGFPE, syscall.SIGILL, syscall.SIGTRAP, syscall.SIGSYS:
		case syscall.SIGTSTP:
			if !t.exists() { // Ctrl-Z stops us too. Otherwise the shell would not notice.
				signal.Notify(signals, s)
			}
		default:
			if !signal.Ignored(s) { // as HUP under nohup
				signal.Notify(signals, s)
			}
		}
	}
	return signals
}

// leave ends this process with an exit code. If the code says that Ctrl-C has ended the program, we
// end by the same signal. A shell looks at that to decide whether to end the script, too.
func leave(code int) {
	if code == exitSignal+int(syscall.SIGINT) {
		dieBy(syscall.SIGINT)
	}
	os.Exit(code)
}

// dieBy ends this process by a signal. It returns if that is not possible.
func dieBy(s syscall.Signal) {
	if os.Getpid() != 1 && !signal.Ignored(s) { // the kernel protects process 1
		signal.Reset(s)
		_ = syscall.Kill(os.Getpid(), s)
		time.Sleep(time.Second) // the signal can arrive a little later
	}
}
