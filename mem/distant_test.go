package mem

import (
	"testing"

	"github.com/fencelock/fencelock/internal/test/testlock"
)

func TestADistantClientIsServedBesideABusyName(t *testing.T) {
	t.Parallel()
	s := NewServer()
	open := func() *Locker {
		l, err := New(s)
		return testlock.Open(t, l, err)
	}
	far := open()
	testlock.Distant{
		Near:  func() testlock.Member { return open() },
		Far:   far,
		Delay: far.Link().Delay,
	}.Run(t)
}
