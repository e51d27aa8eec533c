package locktest

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/fencelock/fencelock"
)

// lister skips the case if l has no method List, or if that is unsupported.
func (t *tester) lister(l Locker) fencelock.Lister {
	t.Helper()
	lister, ok := l.(fencelock.Lister)
	if !ok {
		t.Skip("NOT TESTED: the Locker does not implement fencelock.Lister")
	}
	for _, err := range lister.List(t.withTimeout(longWait), t.newName()) {
		if errors.Is(err, errors.ErrUnsupported) {
			t.Skipf("NOT TESTED: %v", err)
		}
	}
	return lister
}

// list returns the entries for prefix, sorted by name.
func (t *tester) list(l fencelock.Lister, prefix string) (entries []fencelock.Entry) {
	t.Helper()
	for e, err := range l.List(t.withTimeout(longWait), prefix) {
		if err != nil {
			t.Fatalf("List(%.60q): %v", prefix, err)
		}
		entries = append(entries, e)
	}
	slices.SortFunc(entries, func(a, b fencelock.Entry) int { return strings.Compare(a.Name, b.Name) })
	return slices.CompactFunc(entries, func(a, b fencelock.Entry) bool { return a.Name == b.Name })
}

func (t *tester) checkListed(l fencelock.Lister, prefix string, want ...string) {
	t.Helper()
	var got []string
	for _, e := range t.list(l, prefix) {
		got = append(got, e.Name)
	}
	if !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		t.Errorf("List(%q) yields %q, want %q", prefix, got, want)
	}
}

// ownPrefix returns a Prefix that no other case uses, and that is short enough for every server to
// store the names below it in full.
func ownPrefix() string { return runID + fencelock.Token(lastName.Add(1)).String() + "/" }

func listYieldsHeldLocks(t *tester) {
	prefix := ownPrefix()
	l, lister := t.newLocker(fencelock.Prefix(prefix)), t.lister(t.newLocker(fencelock.Prefix(prefix)))
	t.checkListed(lister, "")

	t.release(t.acquire(l, "a/released"))
	t.acquire(t.newLocker(fencelock.Prefix(ownPrefix())), "a/foreign")
	locks := t.acquireAll(l, []string{"a", "a/b", "b"})
	acquireInBackground(t.withoutDeadline(), t.newLocker(fencelock.Prefix(prefix)), "b")
	t.checkListed(lister, "", "a", "a/b", "b")
	t.checkListed(lister, "a", "a", "a/b")
	t.checkListed(lister, "a/", "a/b")
	t.checkListed(lister, "c")

	for _, e := range t.list(lister, "") {
		if lock := locks[e.Name]; lock != nil && (!e.Held || e.Shortened || e.Shared != 0 || e.Token <= 0 || e.Token > lock.Token() || e.For < 0 || e.For > longTTL) {
			t.Errorf("the entry of a lock with token %d and a TTL of %v is %+v", lock.Token(), longTTL, e)
		}
	}
	for range lister.List(t.withTimeout(longWait), "") { //nolint:errcheck // t.list has checked the errors
		break // an iterator that goes on makes this loop panic
	}
	t.release(locks["a"])
	t.checkListed(lister, "a", "a/b")
}

func listTakesPrefixLiterally(t *tester) {
	l := t.newLocker(fencelock.Prefix(ownPrefix()))
	lister := t.lister(l)
	names := []string{"ab", "A", "*b", "%b", "_b", "?b", "[a]b", `\b`, "{a}b", "\xff\x00b"}
	t.acquireAll(l, names)
	for _, name := range names {
		t.checkListed(lister, name[:1], name)
	}
	t.checkListed(lister, "", names...)
}

func listCountsSharedLocks(t *tester) {
	t.requireShared()
	prefix := fencelock.Prefix(ownPrefix())
	l := t.newLocker(prefix)
	lister := t.lister(l)
	t.acquire(l, "a", fencelock.Shared())
	t.acquire(t.newLocker(prefix), "a", fencelock.Shared())
	entries := t.list(lister, "")
	if len(entries) != 1 || entries[0].Name != "a" || entries[0].Shared != 2 {
		t.Errorf(`List yields %+v, want one entry for "a" with two shared locks`, entries)
	}
}

func listYieldsLongName(t *tester) {
	l, name := t.newLocker(fencelock.Prefix(ownPrefix())), strings.Repeat("long/", 1000)
	lister := t.lister(l)
	t.acquire(l, name)
	for _, prefix := range []string{"", "long/", name} {
		entries := t.list(lister, prefix)
		if len(entries) != 1 || entries[0].Shortened == (entries[0].Name == name) || !strings.HasPrefix(entries[0].Name, "long/") {
			t.Errorf("List(%.20q) yields %+.60v, want the name of 5,000 bytes, either whole or marked as shortened", prefix, entries)
		}
	}
}

// A List that fails must not look like one that has found no lock.
func listReportsErrors(t *tester) {
	lister := t.lister(t.newLocker())
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	if err := lastError(ended, lister); !errors.Is(err, context.Canceled) {
		t.Errorf("List with a ctx that has ended: %v, want context.Canceled", err)
	}
	if t.backend.Refused != nil {
		refused, ok := t.closeAtEnd(t.backend.Refused(t, t.shortTTL())).(fencelock.Lister)
		if ok && lastError(t.withTimeout(t.backend.TTL), refused) == nil {
			t.Error("List without a server yields no error")
		}
	}
}

func lastError(ctx context.Context, l fencelock.Lister) (last error) {
	for _, err := range l.List(ctx, "") {
		last = err
	}
	return last
}
