//go:build !linux

package netfs

// kindOf recognizes network file systems only on Linux.
func kindOf(string) (string, error) { return "", nil }
