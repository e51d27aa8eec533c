//go:build unix

package main

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// program is the program with everything that it has started, as the guard sees it. It decides which
// processes belong to the job, and which of them get a signal. "fencelock help run" has the rule.
type program struct {
	pid      int
	ownGroup bool               // it is the leader of a process group
	hasEnded bool               // its pid may belong to another process
	status   syscall.WaitStatus // how it has ended

	lingers         bool // it has ended, and signals are now meant for what it has left
	mayLeaveDaemons bool // it has ended by itself
	interrupted     bool // a signal has asked the job to end, so each orphan gets TERM
	stopped         bool // the whole job has had TERM from us

	// Many programs take a second signal as an order to exit without cleaning up. So the processes
	// that may be handling the latest signal get no TERM when they become orphans. The value is the
	// pid of the parent that may have passed the signal on, or 0.
	handling map[int]int

	doomed []int // the members at the time of stop, which cannot become daemons any more

	held heldPipes // the branches of the job's pipework, from a signal until their readers have ended
}

func startProgram(argv []string, ownGroup bool) (*program, error) {
	attr := dieWithParent()
	attr.Setpgid = ownGroup
	pid, err := spawn(argv, 1, attr)
	if err != nil {
		return nil, err
	}
	return &program{pid: pid, ownGroup: ownGroup, handling: map[int]int{}, held: heldPipes{}}, nil
}

// signal passes on a signal that was sent to fencelock alone. It spares the program's children,
// which the program may need to shut down, as Terraform needs its providers.
func (p *program) signal(s unix.Signal) {
	if p.interrupt(s) && !p.hasEnded {
		members := p.members()
		p.expectRelay(p.pid, members)
		p.held.preventSIGPIPE(newPipework(members).branches) // as for out=$(./backup.sh 2>&1)
	}
	if !p.hasEnded {
		_ = unix.Kill(p.pid, s)
	}
}

// signalGroup passes on a signal that was sent to the process group of fencelock.
func (p *program) signalGroup(s unix.Signal) {
	own, _ := unix.Getpgid(0)
	group := p.group()
	members := p.members()
	inGroup := slices.DeleteFunc(slices.Clone(members), func(q process) bool { return q.group != group })
	if p.interrupt(s) {
		p.expectRelay(p.pid, members)
		for _, q := range inGroup {
			switch {
			case !q.ignores.has(s):
				p.handling[q.pid] = 0
			case !p.lingers && !p.status.Signaled() && q.isOrphan() && q.handles.has(unix.SIGTERM):
				// A script's background ignores Ctrl-C. But the script has had that key before us,
				// and may have sent TERM and ended by now.
				p.handling[q.pid] = p.pid
			}
		}
	}
	switch {
	case group == own: // the kernel has delivered it
	case p.hasEnded:
		sendTogether(pids(inGroup), s)
	default:
		_ = unix.Kill(-group, s)
	}
}

// group returns the program's process group. On a terminal that is ours, unless the program has
// left it, as timeout does.
func (p *program) group() int {
	if p.ownGroup {
		return p.pid
	}
	if group, err := unix.Getpgid(p.pid); err == nil && !p.hasEnded {
		return group
	}
	own, _ := unix.Getpgid(0)
	return own
}

// interrupt reports whether s is a signal that ends programs, and takes note of it if so.
func (p *program) interrupt(s unix.Signal) bool {
	if !slices.Contains(endingSignals, os.Signal(s)) {
		return false
	}
	if s != unix.SIGHUP || p.lingers { // a program that survives HUP has only reloaded
		p.interrupted = true
	}
	clear(p.handling)
	return true
}

// expectRelay notes that parent is about to get a signal, and may pass it on to its children. A
// child without a handler would die of that, so it cannot get two.
func (p *program) expectRelay(parent int, members []process) {
	for _, q := range members {
		if _, noted := p.handling[q.pid]; !noted && q.parent == parent && q.handles.has(unix.SIGTERM) {
			p.handling[q.pid] = parent
		}
	}
}

func (p *program) childEnded(c child) {
	if c.pid == p.pid && !p.hasEnded {
		p.hasEnded, p.status = true, c.status
	}
	if c.status.Signaled() { // we take it that it had no chance to pass anything on
		maps.DeleteFunc(p.handling, func(_, parent int) bool { return parent == c.pid })
	}
}

// beginLinger decides whether the program has ended by itself.
func (p *program) beginLinger() {
	p.lingers = true
	p.interrupted = p.interrupted || p.status.Signaled()
	p.mayLeaveDaemons = !p.interrupted && !p.stopped
	if !p.interrupted || p.stopped { // terminateOrphans will not run
		p.held.close()
	}
}

// terminateOrphans sends one TERM to members whose parent has ended, and reports whether there were
// any. It leaves their children to them, except those that read their output; see pipework.
func (p *program) terminateOrphans(members []process) bool {
	noted := func(q process) bool {
		_, ok := p.handling[q.pid]
		return ok
	}
	orphans := slices.DeleteFunc(slices.Clone(members), func(q process) bool {
		return !q.isOrphan() || noted(q)
	})
	if len(orphans) == 0 && len(p.held) == 0 {
		return false
	}
	pipes := newPipework(members)
	p.held.closeExcept(pipes.branches)
	due := pipes.withoutWriters(slices.DeleteFunc(pipes.withReadingChildren(orphans), noted))
	if len(due) == 0 && !slices.ContainsFunc(members, noted) { // the pipes form a ring
		due = orphans
	}
	if len(due) == 0 {
		return false
	}
	p.held.preventSIGPIPE(pipes.branches)
	for _, q := range due {
		p.handling[q.pid] = 0
		if q.isOrphan() || !q.diesOfTERM() { // childEnded does not learn how the others end
			p.expectRelay(q.pid, members)
		}
		terminate(q.pid)
	}
	return true
}

// stop sends TERM to the whole job.
func (p *program) stop() {
	p.stopped, p.doomed = true, pids(p.members())
	sendTogether(p.doomed, unix.SIGTERM)
	send(p.doomed, unix.SIGCONT)
	p.held.close()
}

// members returns the running processes of the job.
func (p *program) members() []process {
	table, known := processesBelow()
	if !known {
		return p.membersWithoutTable()
	}
	daemons := map[int]bool{}
	var members []process
	for _, q := range table {
		if daemons[q.parent] || p.isDaemon(q) {
			daemons[q.pid] = true
		} else if !q.zombie {
			members = append(members, q)
		}
	}
	return members
}

// isDaemon reports whether q, with all below it, has left the job.
func (p *program) isDaemon(q process) bool {
	if !q.detached || !q.isOrphan() || q.pid == p.pid && !p.hasEnded {
		return false
	}
	if p.mayLeaveDaemons && !slices.Contains(p.doomed, q.pid) {
		return true
	}
	// We cannot end the daemon of another user, and it would keep the lock forever.
	return errors.Is(unix.Kill(q.pid, 0), unix.EPERM)
}

// membersWithoutTable is for systems that do not tell what the program has started. The program's
// group then counts as one process, whose pid is negative, as for kill(2).
func (p *program) membersWithoutTable() []process {
	switch {
	case p.mayLeaveDaemons: // we cannot tell them from the others
	case p.ownGroup && unix.Kill(-p.pid, 0) == nil:
		return []process{{pid: -p.pid, parent: os.Getpid(), group: p.pid, name: "group"}}
	case !p.hasEnded:
		return []process{{pid: p.pid}}
	}
	return nil
}

// leftovers is members with a second look. The table is no snapshot, and misses a process whose
// parent starts it, and ends, while we read.
func (p *program) leftovers() []process {
	if members := p.members(); len(members) > 0 {
		return members
	}
	return p.members()
}

// nameOrphans lists the first few orphans for a message, as in "sleep[4711], tee[4712]".
func nameOrphans(members []process) string {
	const most = 10
	var names []string
	for _, q := range members {
		if q.isOrphan() {
			names = append(names, fmt.Sprintf("%s[%d]", q.name, q.pid))
		}
	}
	if len(names) > most {
		names = append(names[:most], fmt.Sprintf("and %d more", len(names)-most))
	}
	return strings.Join(names, ", ")
}
