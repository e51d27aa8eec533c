//go:build unix

package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"syscall"
)

// spawn starts a program with our standard input and error. Like execvp(3), it gives a script
// without #! to sh. Its error is a failure with the exit code.
func spawn(argv []string, stdout uintptr, sys *syscall.SysProcAttr) (pid int, _ error) {
	path, err := lookUp(argv)
	if err != nil {
		return 0, err
	}
	attr := &syscall.ProcAttr{Env: os.Environ(), Files: []uintptr{0, stdout, 2}, Sys: sys}
	if err = checkInterpreter(path); err == nil {
		pid, err = syscall.ForkExec(path, argv, attr)
	}
	if errors.Is(err, syscall.ENOEXEC) && isText(path) {
		pid, err = syscall.ForkExec("/bin/sh", append([]string{"sh", "--", path}, argv[1:]...), attr)
	}
	if err != nil {
		return 0, failure{exitNotRunnable, fmt.Errorf("cannot start %s: %w", path, err)}
	}
	return pid, nil
}

// isText tells a script from a binary for another machine, by a NUL in the first line. If sh had to
// refuse the binary, it would count as a program that has run, and --min-hold would keep the lock.
func isText(path string) bool {
	line, err := firstLine(path)
	return err == nil && !strings.Contains(line, "\x00")
}

// firstLine returns the first line of a file without its line feed, or the first 256 bytes of it.
func firstLine(path string) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer func() { _ = f.Close() }()
	head, err := io.ReadAll(io.LimitReader(f, 256))
	line, _, _ := strings.Cut(string(head), "\n")
	return line, err
}
