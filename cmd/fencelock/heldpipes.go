//go:build unix

package main

import (
	"fmt"
	"math"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// heldPipes are pipes of the job that this process keeps open, so that the end of one process does
// not reach the next as SIGPIPE or EOF. We never read or write them. The values are descriptors.
type heldPipes map[string]int

// open opens the pipe anew, with the access mode given. That fails if its process has ended, or
// belongs to another user.
func (h heldPipes) open(end pipeEnd, mode int) {
	if _, held := h[end.name]; held || h.isFull() {
		return
	}
	if fd, err := unix.Open(end.link, mode|unix.O_NONBLOCK|unix.O_NOCTTY|unix.O_CLOEXEC, 0); err == nil {
		h[end.name] = fd
	}
}

// isFull reports whether h has a quarter of our descriptors. Further pipes stay unprotected, because
// without a free descriptor we could not read the table of processes, and would release the lock.
func (h heldPipes) isFull() bool {
	var limit unix.Rlimit
	return unix.Getrlimit(unix.RLIMIT_NOFILE, &limit) != nil || len(h) >= int(min(limit.Cur/4, math.MaxInt32))
}

// preventSIGPIPE makes writers to these pipes block, instead of die, once their readers have ended.
func (h heldPipes) preventSIGPIPE(ends map[string]pipeEnd) {
	for _, end := range ends {
		h.open(end, unix.O_RDONLY)
	}
}

func (h heldPipes) closeExcept(keep map[string]pipeEnd) {
	for name, fd := range h {
		if _, kept := keep[name]; !kept {
			_ = unix.Close(fd)
			delete(h, name)
		}
	}
}

func (h heldPipes) close() { h.closeExcept(nil) }

// sendTogether is send, but no process of a pipeline gets EOF or SIGPIPE before it has had the
// signal itself. The lock may be lost, so this must be quick. It looks only at the standard input
// and output, and leaves out named pipes, because opening one can hang on NFS.
func sendTogether(pids []int, s unix.Signal) (reached bool) {
	held := heldPipes{}
	defer held.close()
	for _, pid := range pids {
		for _, fd := range []int{unix.Stdin, unix.Stdout} {
			link := fmt.Sprintf("/proc/%d/fd/%d", pid, fd)
			if name, _ := os.Readlink(link); strings.HasPrefix(name, "pipe:") {
				held.open(pipeEnd{name: name, link: link}, unix.O_RDWR)
			}
		}
	}
	return send(pids, s)
}
