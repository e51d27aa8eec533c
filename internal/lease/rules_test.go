package lease

import "fmt"

// checkRules checks the first four rules of the package comment. The mutex is locked.
func checkRules(l *Locker) {
	broken := func(rule int, detail string) {
		l.mu.beforeUnlock = nil
		// In the test's goroutine, a panic would first run Close, which can hang and hide it.
		go panic(fmt.Sprintf("rule %d of the package comment is broken: %s", rule, detail))
	}
	leases := 0
	for id, e := range l.entries {
		if rule := brokenRule(l, id, e); rule != 0 {
			broken(rule, fmt.Sprintf("%q is in state %d", e.name, e.state))
		}
		if e.lease != nil {
			leases++
		}
	}
	if renewed := l.renewals.Len(); renewed != leases {
		broken(4, fmt.Sprintf("%d leases are renewed, but the entries have %d", renewed, leases))
	}
}

// brokenRule returns the number of a rule that e breaks, or 0.
func brokenRule(l *Locker, id entryID, e *entry) int {
	if id != e.entryID || (e.lease != nil) != (e.state == leased) || (e.cancelAttempt != nil) != (e.state == acquiring) {
		return 1
	}
	if e.state == acquiring && e.firstLocked() == nil {
		return 2
	}
	for w := e.firstLocked(); w != nil; w = w.next {
		if w.lock != nil || w.err != nil || !w.listed || l.closed {
			return 3
		}
		if w.oneShot && w.done != nil { // it must not wait for the attempt of another goroutine
			return 3
		}
	}
	switch s, timer := e.lease, l.renewals.next; {
	case s == nil:
	case s.request.Key != l.Key(e.name), s.request.Scope != e.scope: // the lease of another lock
		return 1
	case s.lock.state != lockHeld, s.lock.lease != s, l.closed && !s.lock.heldByEngine:
		return 3
	case s.lock.token < s.grant.First, s.lock.token > s.grant.Last:
		return 3
	case timer.IsZero(), timer.After(s.deadline), s.index < 0, s.checkAt.After(s.deadline):
		return 4
	case !s.deadline.Equal(deadline(s.grant)):
		return 4
	}
	return 0
}
