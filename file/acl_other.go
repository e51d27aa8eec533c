//go:build !linux

package file

import "os"

// Package syscall has no access to the ACLs of other systems.

func readACL(string) ([]byte, error) { return nil, nil }

func setACL(*os.File, []byte) error { return nil }
