package testcas

import (
	"testing"

	"github.com/fencelock/fencelock/locktest"
)

// Scope returns the part of the suite for a real store. The whole suite takes minutes there, because
// each new name waits for two seconds. With -short, package cas alone runs it, on a simulated clock.
func Scope() locktest.Scope {
	if testing.Short() {
		return locktest.ScopeCore
	}
	return locktest.ScopeAll
}
