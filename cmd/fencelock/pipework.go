//go:build unix

package main

import (
	"slices"

	"golang.org/x/sys/unix"
)

// pipework says who reads the output of each member of a job. A reader must get TERM before its
// writer. In "dump | upload", the uploader would otherwise take the death of dump for the end of its
// input, and commit half a dump.
type pipework map[int][]process

// pipeEnd is a pipe that a process has open, either for reading or for writing.
type pipeEnd struct {
	name           string
	writes, stdout bool
}

// newPipework leaves out a reader that ignores TERM, because that one waits for its writer. Of a
// process that survives TERM, only the standard output counts. Its other pipes can lead to helpers
// that it needs to shut down. No process waits for its parent, which may be waiting for it.
func newPipework(members []process) pipework {
	ends := map[int][]pipeEnd{}
	readers := map[string][]process{}
	for _, q := range members {
		ends[q.pid] = pipesOf(q.pid)
		for _, end := range ends[q.pid] {
			if !end.writes && !q.ignores.has(unix.SIGTERM) {
				readers[end.name] = append(readers[end.name], q)
			}
		}
	}
	w := pipework{}
	for _, q := range members {
		for _, end := range ends[q.pid] {
			bothEnds := slices.Contains(ends[q.pid], pipeEnd{name: end.name}) // as for make's jobserver
			if end.writes && !bothEnds && (end.stdout || q.diesOfTERM()) {
				w[q.pid] = append(w[q.pid], readers[end.name]...)
			}
		}
		w[q.pid] = slices.DeleteFunc(w[q.pid], func(r process) bool { return r.pid == q.parent })
	}
	return w
}

// withReadingChildren puts before each process those of its children that read its output, as in
// "dump > >(upload)", and likewise for those children.
func (w pipework) withReadingChildren(parents []process) (all []process) {
	for _, q := range parents {
		var children []process
		for _, reader := range w[q.pid] {
			if reader.parent == q.pid && !slices.Contains(children, reader) {
				children = append(children, reader)
			}
		}
		all = append(append(all, w.withReadingChildren(children)...), q)
	}
	return all
}

// withoutWriters returns the processes that can get TERM now, in this order, because no reader of
// theirs survives that. In "deploy | tee log", both are due: after a pause between the two, SIGPIPE
// would end deploy before it could clean up.
func (w pipework) withoutWriters(candidates []process) (due []process) {
	dies := map[int]bool{}
	for _, q := range candidates {
		if !slices.ContainsFunc(w[q.pid], func(reader process) bool { return !dies[reader.pid] }) {
			due = append(due, q)
			dies[q.pid] = q.diesOfTERM()
		}
	}
	return due
}

func (q process) diesOfTERM() bool { return !(q.handles | q.ignores).has(unix.SIGTERM) }
