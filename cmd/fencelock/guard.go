//go:build unix

package main

import (
	"encoding/binary"
	"errors"
	"io"
	"os"
	"os/signal"
	"runtime"
	"slices"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const guardName = "fencelock-guard" // its argv[0], which main looks at

const (
	// quietWait is how long processes may outlive the program before we name them. One such as tee
	// ends a moment after the program, and must not cause a mail from cron.
	quietWait = time.Second

	// keyWait is how long the guard waits for word of a signal, such as Ctrl-C, that may have reached
	// the program directly and ended it.
	keyWait = 200 * time.Millisecond

	// No event tells us when a process becomes a daemon, so the guard polls the table of processes.
	// It does so less often once it has named the leftovers, and at most every minPoll.
	minPoll, fastPoll, slowPoll = 10 * time.Millisecond, 50 * time.Millisecond, time.Second
)

// guard is the state of the process that is between fencelock and the program; see job.go.
type guard struct {
	*program
	socket *os.File
	grace  time.Duration

	orders <-chan order     // from fencelock
	ends   <-chan os.Signal // a child may have ended
	kill   <-chan time.Time // fires when the time of --grace is over
	expiry <-chan time.Time // fires when the lock expires, as far as fencelock has told us

	paused []int     // the processes that we have frozen at expiry
	nameAt time.Time // when fencelock gets the names of the leftovers
	named  bool      // it has them
	killed bool      // the job has had its KILL
	lost   bool      // the lock is gone

	childless bool // the kernel says that no child is left

	// abandoned is set by TERM or HUP to the group, as from timeout, and by a closed terminal.
	// Without us, that would hit every pipeline, and nobody may be left to send a further signal.
	abandoned bool
}

// runGuard is the main function of the guard. It returns the exit code of the program.
func runGuard(args []string) int {
	runtime.LockOSThread() // dieWithParent kills the program when the thread that has started it ends
	fd, err := strconv.Atoi(args[0])
	if err != nil {
		panic(err)
	}
	unix.CloseOnExec(fd)
	socket := os.NewFile(uintptr(fd), "fencelock")
	grace, err := time.ParseDuration(args[1])
	if err != nil {
		panic(err)
	}
	// If "killall -9 fencelock" or "pkill -9 fencelock" matched the guard too, the job would go on.
	setProcessName("lock-guard")
	adoptOrphans()
	terminal := openTerminal()
	catch(terminal) // the guard must outlive the program
	ends := make(chan os.Signal, 1)
	signal.Notify(ends, unix.SIGCHLD)
	p, err := startProgram(args[2:], !terminal.exists())
	if err != nil {
		_, _ = socket.WriteString(cannotStart + err.Error() + endOfMessage)
		f, _ := errors.AsType[failure](err)
		return f.code
	}
	// The guard must also keep its deadline when the terminal stops our group. We say so only now,
	// because the program has to inherit what the shell has set for these signals.
	signal.Ignore(unix.SIGTSTP, unix.SIGTTIN, unix.SIGTTOU)
	g := &guard{program: p, socket: socket, grace: grace, orders: readOrders(socket), ends: ends}
	for !g.hasEnded && !g.givesUp() {
		g.handleEvent(nil)
	}
	if terminal.exists() || g.status.Signaled() {
		g.handleEvents(keyWait)
	}
	if g.status.Signal() == unix.SIGHUP {
		g.interrupted = true
		// A terminal sends its HUP only to the session's leader, which under "ssh -t" is fencelock.
		// Without us, the HUP would then reach the program's group. A leftover that ignores HUP, or
		// is outside that group, is meant to finish. --linger would stop it with the others.
		spared := func(q process) bool { return q.detached || q.group != g.group() }
		if terminal.isClosed() && !slices.ContainsFunc(g.leftovers(), spared) {
			g.abandoned = true
		}
	}
	g.mayLeaveDaemons = !g.interrupted && !g.stopped && !g.status.Signaled()
	if g.status.Signal() == unix.SIGTERM && !g.interrupted && !g.stopped { // it did not come from us
		g.terminateHeir(false)
	}
	g.awaitLeftovers()
	thaw(g.paused) // they are daemons, which we have paused before we knew that
	return exitCode(g.status)
}

// awaitLeftovers returns when the rest of the job has ended.
//
// If a signal has ended the program, the leftovers finish their work as they would without us, and
// --linger does not count. No signal is safe for a pipeline: its reader may commit half of its
// input, or its writer may lose its state.
func (g *guard) awaitLeftovers() {
	g.nameAt = time.Now().Add(quietWait)
	endedByItself := !g.interrupted
	for g.handleEvents(minPoll); !g.givesUp(); g.handleEvents(minPoll) {
		if g.childless && g.mayLeaveDaemons { // the usual case needs no look at all processes
			return
		}
		left := g.members()
		if len(left) == 0 {
			return
		}
		inGrace := g.stopped && !g.killed
		if !g.named && !inGrace && time.Now().After(g.nameAt) {
			g.name(left, endedByItself || g.abandoned)
		}
		poll := fastPoll
		if g.named {
			poll = slowPoll
		}
		g.handleEvent(time.After(poll))
	}
}

func (g *guard) name(leftovers []process, limited bool) {
	kind, names := waitsWithoutLimit, nameOrphans(leftovers)
	if limited {
		kind = waitsFor
	}
	if g.interrupted && g.kill == nil {
		names += "; another signal stops them"
	}
	_, _ = g.socket.WriteString(kind + names + endOfMessage)
	g.named = true
}

// givesUp reports whether the guard should no longer wait for processes that KILL has not ended.
// While the lock is held, it stays for them.
func (g *guard) givesUp() bool { return g.killed && g.lost }

// handleEvents handles events for the time d, or until there is nothing to wait for.
func (g *guard) handleEvents(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end) && !g.childless && !g.givesUp(); {
		g.handleEvent(time.After(time.Until(end)))
	}
}

// handleEvent waits for one event, or for the timeout.
func (g *guard) handleEvent(timeout <-chan time.Time) {
	select {
	case o, open := <-g.orders:
		if open {
			g.obey(o.Command)
			g.extend(o.Valid)
		} else { // fencelock has died
			g.lost = true
			g.killAll()
		}
	case <-g.ends:
		g.collect()
	case <-g.expiry:
		if !g.lost { // otherwise the job has its time of --grace
			g.paused = freeze(g.members)
		}
	case <-g.kill:
		g.killAll()
	case <-timeout:
	}
}

// collect reaps the children that have ended. No other goroutine may do so; see members.
func (g *guard) collect() {
	for {
		var status syscall.WaitStatus
		pid, err := syscall.Wait4(-1, &status, syscall.WNOHANG, nil)
		if pid <= 0 {
			g.childless = errors.Is(err, syscall.ECHILD)
			return
		}
		g.childEnded(pid, status)
	}
}

// extend notes for how long the lock is valid. At expiry we only pause the job, because we cannot
// know that the lock is lost: word of a renewal may be late. fencelock decides that.
func (g *guard) extend(valid time.Duration) {
	g.expiry = time.After(valid)
	if valid > 0 || g.lost {
		thaw(g.paused)
		g.paused = nil
	}
}

func (g *guard) obey(command byte) {
	switch command {
	case heartbeat:
	case stopAll, lockLost:
		g.lost = g.lost || command == lockLost
		g.stop()
		g.beginGrace()
	case stopLeftovers:
		// A reader that survives TERM would commit half of its input, so a pipeline only gets KILL.
		if !slices.ContainsFunc(g.members(), process.mayReadFromJob) {
			g.stop()
		}
		g.beginGrace()
	default:
		g.passOn(unix.Signal(command&^toGroup), command&toGroup != 0)
	}
}

func (g *guard) beginGrace() {
	if g.kill == nil {
		g.kill = time.After(g.grace)
	}
}

func (g *guard) passOn(s unix.Signal, wholeGroup bool) {
	if wholeGroup {
		g.signalGroup(s)
		g.abandoned = g.abandoned || s == unix.SIGTERM || s == unix.SIGHUP
	} else {
		g.signal(s)
	}
	switch {
	case !slices.Contains(endingSignals, os.Signal(s)):
	case s == unix.SIGHUP && !g.hasEnded: // a program that survives it has only reloaded
	case !g.interrupted:
		if !wholeGroup && !g.hasEnded { // an earlier HUP to the group was such a reload
			g.abandoned = false
		}
		g.interrupted, g.named, g.nameAt = true, false, time.Now().Add(quietWait)
	case g.named: // an earlier signal may only be a copy of the first, as from sudo
		g.obey(stopLeftovers)
	}
}

func (g *guard) killAll() {
	remaining := func() []process {
		g.collect() // without a table of processes, a zombie seems to run
		return g.members()
	}
	killUntilGone(remaining)
	if len(remaining()) > 0 { // as in a chain of short processes
		g.killGroup()
	}
	g.killed = true
}

// readOrders returns a channel that is closed when fencelock has closed its socket or has ended.
func readOrders(socket io.Reader) <-chan order {
	orders := make(chan order)
	go func() {
		defer close(orders)
		for o := (order{}); binary.Read(socket, binary.NativeEndian, &o) == nil; {
			orders <- o
		}
	}()
	return orders
}
