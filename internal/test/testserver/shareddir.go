package testserver

import "testing"

type sharedDir string

func (sharedDir) end() {}

// SharedDir returns a directory that all tests of this binary share. Main removes it.
func SharedDir(tb testing.TB) string {
	tb.Helper()
	return string(share(tb, func(dir string) (sharedDir, error) { return sharedDir(dir), nil }))
}
