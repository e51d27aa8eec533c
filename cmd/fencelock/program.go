//go:build unix

package main

import (
	"errors"
	"fmt"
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

	interrupted     bool  // a signal has asked it to end
	told            int   // the process that has had a TERM to fencelock, while it runs
	stopped         bool  // the whole job has had TERM from us
	mayLeaveDaemons bool  // it has ended by itself
	doomed          []int // the members at the time of stop, which cannot become daemons any more
}

func startProgram(argv []string, ownGroup bool) (*program, error) {
	attr := dieWithParent()
	attr.Setpgid = ownGroup
	pid, err := spawn(argv, 1, attr)
	if err != nil {
		return nil, err
	}
	return &program{pid: pid, ownGroup: ownGroup}, nil
}

// signal passes on a signal that was sent to fencelock alone. It spares the program's children,
// which the program may need to shut down, as Terraform needs its providers.
func (p *program) signal(s unix.Signal) {
	switch {
	case !p.hasEnded:
		_ = unix.Kill(p.pid, s)
		if s == unix.SIGTERM {
			p.told = p.pid
		}
	case s == unix.SIGTERM && p.told == 0 && !p.interrupted && !p.stopped:
		p.terminateHeir(false)
	}
}

// terminateHeir treats a script that TERM has ended as if it had started its command with exec.
// That is safe only for a single command without a pipeline, because no reader in the job can then
// outlive its writer. A script that has handled TERM may have passed it on, and many programs take
// a second one as an order to exit without cleaning up.
func (p *program) terminateHeir(scriptHandledTERM bool) {
	members := p.leftovers()
	heirs := slices.DeleteFunc(slices.Clone(members), func(q process) bool { return !q.isOrphan() })
	if len(heirs) != 1 || slices.ContainsFunc(members, process.mayReadFromJob) {
		return
	}
	if !scriptHandledTERM || !heirs[0].handlesTERM {
		p.told = heirs[0].pid
		_ = unix.Kill(p.told, unix.SIGTERM)
	}
}

// signalGroup passes on a signal that was sent to the process group of fencelock.
func (p *program) signalGroup(s unix.Signal) {
	own, _ := unix.Getpgid(0)
	switch group := p.group(); {
	case group == own: // the kernel has delivered it
	case !p.hasEnded || slices.ContainsFunc(p.members(), func(q process) bool { return q.group == group }):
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

// killGroup reaches the processes that end, and leave a successor, before we have read the table.
// It spares a group that may have a daemon, as after nohup.
func (p *program) killGroup() {
	daemon := func(q process) bool { return p.mayLeaveDaemons && q.detached && q.group == p.pid }
	if p.ownGroup && !slices.ContainsFunc(descendants(), daemon) {
		p.signalGroup(unix.SIGKILL)
	}
}

func (p *program) childEnded(pid int, status syscall.WaitStatus) {
	if pid == p.pid && !p.hasEnded {
		p.hasEnded, p.status = true, status
	}
	if pid == p.told && !p.stopped {
		p.told = 0
		p.terminateHeir(!status.Signaled())
	}
}

// stop sends TERM to the whole job, once.
func (p *program) stop() {
	if !p.stopped {
		p.stopped, p.doomed = true, freeze(p.members)
		send(p.doomed, unix.SIGTERM)
		thaw(p.doomed)
	}
}

// members returns the running processes of the job, and our children that we have yet to collect.
// The table is no snapshot, but none of our children can leave it while we read. So if the result
// is empty, the job has ended.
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
		} else if !q.zombie || q.isOrphan() {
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

// leftovers returns the members that run. It looks twice, because the table misses a process whose
// parent starts it, and ends, while we read.
func (p *program) leftovers() []process {
	ended := func(q process) bool { return q.zombie }
	if running := slices.DeleteFunc(p.members(), ended); len(running) > 0 {
		return running
	}
	return slices.DeleteFunc(p.members(), ended)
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
