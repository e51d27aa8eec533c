//go:build unix

package main

import (
	"cmp"
	"errors"
	"os"
	"runtime"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

const guardName = "fencelock-guard" // its argv[0], which main looks at

const (
	// quietWait is how long processes may outlive the program before we name them. One such as tee
	// ends a moment after the program, and must not cause a mail from cron.
	quietWait = time.Second

	// keyWait is how long the guard waits for its own copy of a Ctrl-C that may have ended the program.
	keyWait = 200 * time.Millisecond

	// holdWait is how long the guard keeps pipes open for a program that survives a signal.
	holdWait = time.Second

	// No event tells us when a process becomes a daemon, so the guard polls the table of processes.
	// It does so less often once it has named the leftovers, and at most every minPoll.
	minPoll, fastPoll, slowPoll = 10 * time.Millisecond, 50 * time.Millisecond, time.Second
)

// guard is the state of the process that is between fencelock and the program; see job.go.
type guard struct {
	*program
	socket int
	grace  time.Duration

	commands <-chan byte      // from fencelock
	shared   <-chan os.Signal // our own signals if the program is in our group, and otherwise nil
	children <-chan child     // nil when none is left
	kill     <-chan time.Time // fires when the time of --grace is over

	killed bool // the job has had its KILL
	lost   bool // the lock is gone
}

// runGuard is the main function of the guard. It returns the exit code of the program.
func runGuard(args []string) int {
	runtime.LockOSThread() // dieWithParent kills the program when the thread that has started it ends
	socket, err := strconv.Atoi(args[0])
	if err != nil {
		panic(err)
	}
	unix.CloseOnExec(socket)
	grace, err := time.ParseDuration(args[1])
	if err != nil {
		panic(err)
	}
	// If "killall -9 fencelock" or "pkill -9 fencelock" matched the guard too, the job would go on.
	setProcessName("lock-guard")
	adoptOrphans()
	terminal := openTerminal()
	signals := catch(terminal) // the guard must outlive the program
	p, err := startProgram(args[2:], !terminal.exists())
	if err != nil {
		_, _ = unix.Write(socket, []byte(cannotStart+err.Error()))
		f, _ := errors.AsType[failure](err)
		return f.code
	}
	g := &guard{program: p, socket: socket, grace: grace, commands: readCommands(socket), children: reapAll()}
	if terminal.exists() {
		g.shared = signals
	}

	for !g.hasEnded && !g.givesUp() {
		g.handleEvent(nil)
		g.awaitEndWhileHoldingPipes()
	}
	if terminal.exists() {
		g.handleEvents(keyWait)
	}
	g.beginLinger()
	g.awaitLeftovers()
	return exitCode(g.status)
}

// awaitEndWhileHoldingPipes gives a program that has had a signal the time holdWait to end. One that
// keeps running may rely on SIGPIPE, so we let go of its pipes then.
func (g *guard) awaitEndWhileHoldingPipes() {
	for end := time.Now().Add(holdWait); len(g.held) > 0 && !g.hasEnded; {
		g.handleEvent(time.After(time.Until(end)))
		if !g.hasEnded && time.Now().After(end) {
			g.held.close()
		}
	}
}

// awaitLeftovers returns when the rest of the job has ended. fencelock sets the limit: once we have
// named the leftovers, it sends stopAll when the time of --linger is over.
func (g *guard) awaitLeftovers() {
	var began time.Time // after the first signals, however long the first look has taken
	poll := fastPoll
	for g.handleEvents(minPoll); !g.givesUp(); g.handleEvents(minPoll) {
		if g.children == nil && g.mayLeaveDaemons { // the usual case needs no look at all processes
			return
		}
		left := g.leftovers()
		if len(left) == 0 {
			return
		}
		pause := poll
		if g.interrupted && !g.stopped && g.terminateOrphans(left) {
			pause = fastPoll // more of them may be due
		}
		began = cmp.Or(began, time.Now())
		inGrace := g.stopped && !g.killed
		if poll == fastPoll && !inGrace && time.Since(began) >= quietWait {
			_, _ = unix.Write(g.socket, []byte(waitsFor+nameOrphans(left)))
			poll = slowPoll
		}
		g.handleEvent(time.After(pause))
	}
}

// givesUp reports whether the guard should no longer wait for processes that KILL has not ended.
// While the lock is held, it stays for them.
func (g *guard) givesUp() bool { return g.killed && g.lost }

// handleEvents handles events for the time d, or until there is nothing to wait for.
func (g *guard) handleEvents(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end) && g.children != nil && !g.givesUp(); {
		g.handleEvent(time.After(time.Until(end)))
	}
}

// handleEvent waits for one event, or for the timeout.
func (g *guard) handleEvent(timeout <-chan time.Time) {
	select {
	case command, open := <-g.commands:
		if open {
			g.obey(command)
		} else { // fencelock has died
			g.lost = true
			g.killAll()
		}
	case s := <-g.shared:
		g.signalGroup(s.(unix.Signal))
	case c, open := <-g.children:
		if open {
			g.childEnded(c)
		} else {
			g.children = nil
		}
	case <-g.kill:
		g.killAll()
	case <-timeout:
	}
}

func (g *guard) obey(command byte) {
	switch {
	case command == stopAll:
		g.stop()
		g.kill = time.After(g.grace)
	case command == lockLost:
		g.lost = true
	case command&toGroup == 0:
		g.signal(unix.Signal(command))
	case g.shared == nil: // otherwise we have got that signal ourselves
		g.signalGroup(unix.Signal(command &^ toGroup))
	}
}

func (g *guard) killAll() {
	killUntilGone(func() []int { return pids(g.members()) })
	g.killed = true
}

// readCommands returns a channel that is closed when fencelock has closed its socket or has ended.
func readCommands(socket int) <-chan byte {
	commands := make(chan byte)
	go func() {
		defer close(commands)
		for {
			var command [1]byte
			n, err := unix.Read(socket, command[:])
			switch {
			case err == unix.EINTR:
			case n != 1:
				return
			default:
				commands <- command[0]
			}
		}
	}()
	return commands
}
