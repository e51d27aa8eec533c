package mem

import (
	"errors"
	"testing"

	"go.uber.org/goleak"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testshort"
	"github.com/fencelock/fencelock/locktest"
)

func TestMain(m *testing.M) {
	testshort.ByDefault()
	goleak.VerifyTestMain(m)
}

func TestConformance(t *testing.T) {
	locktest.RunSynctest(t, func(*testing.T) locktest.Backend { return newBackend(NewServer(), New) })
}

// This run adds the cases that need real time, and shows that no case depends on a bubble.
func TestConformanceInRealTime(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	locktest.Run(t, newBackend(NewServer(), New))
}

// newBackend describes this package to the conformance suite. The mutants in
// mutant_test.go replace New.
func newBackend(s *Server, newLocker func(*Server, ...fencelock.Option) (*Locker, error)) locktest.Backend {
	open := func(t testing.TB, s *Server, opts []fencelock.Option) *Locker {
		t.Helper()
		l, err := newLocker(s, opts...)
		if err != nil {
			t.Fatal(err)
		}
		return l
	}
	return locktest.Backend{
		New: func(t testing.TB, opts ...fencelock.Option) locktest.Locker { return open(t, s, opts) },
		Via: func(t testing.TB, opts ...fencelock.Option) (locktest.Locker, locktest.Link) {
			l := open(t, s, opts)
			return l, l.Link()
		},
		Refused: func(t testing.TB, opts ...fencelock.Option) locktest.Locker {
			l := open(t, s, opts)
			l.Link().Cut()
			return l
		},
		Broken: func(t testing.TB, opts ...fencelock.Option) locktest.Locker {
			broken := NewServer()
			broken.Fail(errors.New("permission denied"))
			return open(t, broken, opts)
		},
		Delete:   func(_ testing.TB, name string) { s.Expire(name) },
		Residue:  func(testing.TB) []string { return s.namesInUse() },
		Commands: func(testing.TB) int { return s.handledRequests() },
		Queues:   true,
		Features: locktest.MinHold | locktest.Holder | locktest.Shared,
	}
}

// namesInUse returns the names that somebody holds or waits for.
func (s *Server) namesInUse() (names []string) {
	s.mu.Lock()
	defer s.unlock()
	s.updateAllLocked()
	for name, rec := range s.records {
		if len(rec.holders) > 0 || len(rec.queue) > 0 {
			names = append(names, name)
		}
	}
	return names
}

func (s *Server) handledRequests() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.handled
}
