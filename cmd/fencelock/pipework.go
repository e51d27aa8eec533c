//go:build unix

package main

import (
	"slices"

	"golang.org/x/sys/unix"
)

// pipework says who reads the output of each member of a job. A reader must get TERM before its
// writer. In "dump | upload", the uploader would otherwise take the death of dump for the end of its
// input, and commit half a dump.
type pipework struct {
	readers map[int][]process // by the pid of their writer

	// branches are the pipes whose writer also feeds a reader through another pipe. No order is
	// enough for them. In "dump | tee >(upload) | sum", the end of sum would kill tee with SIGPIPE,
	// and so end the input of upload. The same holds for a dump that writes its progress to a logger.
	branches map[string]pipeEnd
}

// pipeEnd is a pipe that a process has open, either for reading or for writing.
type pipeEnd struct {
	name, link     string // the link is its descriptor in /proc
	writes, stdout bool
}

// newPipework leaves out a reader that ignores TERM, because that one waits for its writer. Of a
// process that survives TERM, only the standard output counts. Its other pipes can lead to helpers
// that it needs to shut down. No process waits for its parent, which may be waiting for it.
func newPipework(members []process) pipework {
	ends := map[int][]pipeEnd{}
	readers := map[string][]process{}
	for _, q := range members {
		// One look can miss a pipe that a shell is just moving to another descriptor, as for ">&2".
		ends[q.pid] = append(pipesOf(q.pid), pipesOf(q.pid)...)
		for _, end := range ends[q.pid] {
			if !end.writes && !q.ignores.has(unix.SIGTERM) {
				readers[end.name] = append(readers[end.name], q)
			}
		}
	}
	w := pipework{readers: map[int][]process{}, branches: map[string]pipeEnd{}}
	for _, q := range members {
		w.addWriter(q, outputs(ends[q.pid]), readers)
	}
	return w
}

// outputs returns the pipes that a process only writes to. That leaves out make's jobserver.
func outputs(ends []pipeEnd) []pipeEnd {
	return slices.DeleteFunc(slices.Clone(ends), func(end pipeEnd) bool {
		return slices.ContainsFunc(ends, func(e pipeEnd) bool { return e.name == end.name && !e.writes })
	})
}

func (w pipework) addWriter(q process, outputs []pipeEnd, readers map[string][]process) {
	isParent := func(r process) bool { return r.pid == q.parent }
	for _, end := range outputs {
		fed := slices.DeleteFunc(slices.Clone(readers[end.name]), isParent)
		if end.stdout || q.diesOfTERM() {
			w.readers[q.pid] = append(w.readers[q.pid], fed...)
		}
		for _, other := range outputs {
			if len(fed) > 0 && other.name != end.name {
				w.branches[other.name] = other
			}
		}
	}
}

// withReadingChildren puts before each process those of its children that read its output, as in
// "dump > >(upload)", and likewise for those children.
func (w pipework) withReadingChildren(parents []process) (all []process) {
	for _, q := range parents {
		var children []process
		for _, reader := range w.readers[q.pid] {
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
		if !slices.ContainsFunc(w.readers[q.pid], func(r process) bool { return !dies[r.pid] }) {
			due = append(due, q)
			dies[q.pid] = q.diesOfTERM()
		}
	}
	return due
}

func (q process) diesOfTERM() bool { return !(q.handles | q.ignores).has(unix.SIGTERM) }
