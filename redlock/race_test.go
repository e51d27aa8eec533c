//go:build race

package redlock

// The race detector makes a search ten times slower, and finds nothing in it.
func init() { searchShare = 10 }

// With it, the tests are busy rather than waiting, and too many at once would starve.
func init() { parallelTests = "3" }
