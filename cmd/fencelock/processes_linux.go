package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// executable returns a path to the file that this process runs, even if somebody has replaced it in
// the meantime. Some chroot environments have no /proc.
func executable() (string, error) {
	const self = "/proc/self/exe"
	if _, err := os.Stat(self); err != nil {
		return exec.LookPath(os.Args[0])
	}
	return self, nil
}

// dieWithParent lets the kernel kill a program when its parent ends.
func dieWithParent() *syscall.SysProcAttr { return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} }

// adoptOrphans makes this process the parent of all orphans below it. Otherwise they would become
// children of process 1, and descendants would not find them.
func adoptOrphans() { _ = unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) }

// foregroundGroup is tcgetpgrp(3). IoctlGetInt would misread the pid_t on a big-endian machine.
func (t terminal) foregroundGroup() (int, error) {
	group, err := unix.IoctlGetUint32(int(t), unix.TIOCGPGRP)
	return int(group), err
}

// setProcessName sets the name that ps shows, and that killall and pkill match.
func setProcessName(name string) { _ = os.WriteFile("/proc/self/comm", []byte(name), 0) }

// mayReadFromJob reports whether the standard input of q may come from another process of the job,
// which makes the job a pipeline. In doubt, it does.
func (q process) mayReadFromJob() bool {
	if q.pid < 0 { // a group whose members we cannot see
		return true
	}
	path := fmt.Sprintf("/proc/%d/fd/0", q.pid)
	ours, _ := os.Readlink("/proc/self/fd/0")
	input, err := os.Readlink(path)
	if err == nil && (input == ours || input == os.DevNull) {
		return false
	}
	var file unix.Statx_t // stat(2) would wait for a file server that hangs
	err = unix.Statx(unix.AT_FDCWD, path, unix.AT_STATX_DONT_SYNC, unix.STATX_TYPE, &file)
	if err != nil {
		return !errors.Is(err, unix.ENOENT) && !q.hasEnded()
	}
	return file.Mode&unix.S_IFMT != unix.S_IFREG
}

// hasEnded reports whether q has ended since we have read the table.
func (q process) hasEnded() bool {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", q.pid))
	now, ok := parseStat(string(text))
	return !ok || now.zombie
}

// processesBelow returns the processes below this one, except those given and their descendants. It
// reports whether /proc shows them: it may be missing, or belong to another PID namespace. Each
// process comes before its children.
func processesBelow(except ...int) (found []process, known bool) {
	self := os.Getpid()
	if link, err := os.Readlink("/proc/self"); err != nil || link != strconv.Itoa(self) {
		return nil, false
	}
	ownSession, _ := unix.Getsid(0)
	underNohup := signal.Ignored(unix.SIGHUP) // then all inherit that, and it marks no daemon
	children := map[int][]process{}
	for _, q := range readProcesses("/proc") {
		if !slices.Contains(except, q.pid) {
			q.detached = q.session != ownSession || q.ignoresHUP && !underNohup
			children[q.parent] = append(children[q.parent], q)
		}
	}
	return appendBelow(nil, self, children), true
}

// readProcesses reads the table of processes from the folder proc. A pattern that ends in "/stat"
// would also list the folder of each process, which costs more than all the rest.
func readProcesses(proc string) (table []process) {
	folders, _ := filepath.Glob(proc + "/[0-9]*")
	for _, folder := range folders {
		text, _ := os.ReadFile(folder + "/stat")
		if q, ok := parseStat(string(text)); ok {
			table = append(table, q)
		}
	}
	return table
}

// appendBelow appends the descendants of pid, depth first.
func appendBelow(found []process, pid int, children map[int][]process) []process {
	for _, q := range children[pid] {
		found = appendBelow(append(found, q), q.pid, children)
	}
	return found
}

// parseStat reads "PID (NAME) STATE PARENT ...", where the name may contain spaces and parentheses.
// The text is empty if the process has just ended.
func parseStat(text string) (_ process, ok bool) {
	// These are the numbers of the fields in proc_pid_stat(5).
	const state, parent, group, session, threads, sigignore, sigcatch = 3, 4, 5, 6, 20, 33, 34
	pid, rest, _ := strings.Cut(text, " (")
	name, rest, ok := strings.CutLast(rest, ")")
	fields := append([]string{pid, name}, strings.Fields(rest)...)
	if !ok || len(fields) < sigcatch {
		return process{}, false
	}
	number := func(field int) int {
		n, _ := strconv.Atoi(fields[field-1])
		return n
	}
	return process{
		pid: number(1), name: name, parent: number(parent), group: number(group), session: number(session),
		ignoresHUP:    number(sigignore)&(1<<(unix.SIGHUP-1)) != 0,
		handlesTERM:   number(sigcatch)&(1<<(unix.SIGTERM-1)) != 0,
		interruptible: fields[state-1] == "R" || fields[state-1] == "S",
		stopped:       strings.EqualFold(fields[state-1], "T"),
		zombie:        fields[state-1] == "Z" && number(threads) <= 1, // the state is the main thread's
	}, true
}
