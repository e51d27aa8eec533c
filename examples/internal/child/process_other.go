//go:build !linux

package child

import "syscall"

func dieWithParent() *syscall.SysProcAttr { return nil }

func waitUntilStopped(int) error { return nil }
