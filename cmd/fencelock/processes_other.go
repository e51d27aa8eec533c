//go:build unix && !linux

package main

import (
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// Only Linux has what the functions in this file need. See processes_linux.go for what they do there.

func executable() (string, error) { return os.Executable() }

func dieWithParent() *syscall.SysProcAttr { return &syscall.SysProcAttr{} }

func adoptOrphans() {}

func (t terminal) foregroundGroup() (int, error) { return unix.IoctlGetInt(int(t), unix.TIOCGPGRP) }

func setProcessName(string) {}

func (process) mayReadFromJob() bool { return true }

func processesBelow(...int) (found []process, known bool) { return nil, false }
