package locktest

import (
	"errors"
	"strings"
	"time"

	"github.com/fencelock/fencelock"
)

// has reports whether the backend declares feature.
func (t *tester) has(feature Features) bool { return t.backend.Features&feature != 0 }

// requireMinHold skips the case unless the backend declares MinHold, or honours it in a probe.
func (t *tester) requireMinHold() {
	t.Helper()
	if t.has(MinHold) {
		return
	}
	const hold = 3 * time.Second
	l, other, name := t.newLocker(), t.newLocker(), t.newName()
	start := time.Now()
	t.release(t.probe(l, name, "MinHold", fencelock.MinHold(hold)))
	next, err := other.TryAcquire(t.withTimeout(longWait), name)
	if err != nil {
		return
	}
	t.release(next)
	if time.Since(start) < hold {
		t.Skip("NOT TESTED: the backend ignores the option MinHold")
	}
}

// requireShared skips the case unless the backend declares Shared, or honours it in a probe.
func (t *tester) requireShared() {
	t.Helper()
	if t.has(Shared) {
		return
	}
	l, name := t.newLocker(), t.newName()
	first := t.probe(l, name, "Shared", fencelock.Shared())
	second, err := l.TryAcquire(t.withTimeout(longWait), name, fencelock.Shared())
	t.release(first)
	if errors.Is(err, fencelock.ErrHeld) {
		t.Skip("NOT TESTED: the backend ignores the option Shared")
	}
	if err != nil {
		t.Fatal(err)
	}
	t.release(second)
}

// probe acquires a free lock with an option that the backend may not have. It skips the case if the
// backend refuses the option, but not if the lock cannot be had without it, either.
func (t *tester) probe(l Locker, name, optionName string, option fencelock.Option) fencelock.Lock {
	t.Helper()
	lock, err := l.Acquire(t.withTimeout(longWait), name, option)
	if err == nil {
		return lock
	}
	text := err.Error()
	switch {
	case errors.Is(err, fencelock.ErrHeld):
		t.Errorf("the option %s is refused with %q; the error must not match ErrHeld", optionName, text)
	case errors.Is(err, errors.ErrUnsupported) && (!strings.Contains(text, optionName) || !strings.Contains(text, name)):
		t.Errorf("the option %s is refused with %q; the error must name the option and the lock", optionName, text)
	}
	t.checkFree(t.newLocker(), name)
	t.Skipf("NOT TESTED: the backend refuses the option %s: %v", optionName, err)
	return nil
}
