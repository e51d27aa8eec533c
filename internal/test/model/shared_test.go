package model

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// This file checks the rule for the tokens of shared locks (lease.Sharer has the rules for drivers). It searches all states
// that a lock server, a fence and three processes can get into.
//
// Each process asks once, for a shared or for the exclusive lock. When it has got the lock, it sends any number of requests
// to the storage, at any time. Even if it has lost the lock, requests may still arrive, because it may have been paused.
// The server may end each lock at any moment. Somebody may break the lock. And the server may restart once and lose the
// latest grant. (If it also loses the release before it, or a Break, no rule helps.)
//
// The search checks this for each request that the fence admits:
//
//   - Nobody who was granted the lock later has sent a request before, unless the two have shared the lock.
//   - If the lock of this process was broken, nobody who was granted the lock afterwards has sent a request before.
//
// And it checks for each request that the fence refuses that the process had lost the lock, or that the server had lost a
// grant.

// state is comparable, so that the search can tell which states it has seen.
type state struct {
	server, beforeGrant server // when the server restarts, it may return to its state before the latest grant
	restarted           bool
	clock               int // the greatest token that was ever issued; as time passes, new ones are above it
	grants              int
	processes           [3]process
	fence               struct {
		greatest              int // token admitted
		lastShared, lastAlone int // greatest number of a grant whose holder has sent a request
	}
}

type server struct {
	holders  uint8 // set of processes
	shared   bool
	token    int // of the latest grant
	counter  int // the greatest token that was issued, as far as the server knows
	joinable int // the latest shared token; only broken rules use it
}

type process struct {
	shared   bool
	grant    int // number of the grant; 0 before
	token    int
	brokenAt int // how many grants there had been when the lock was broken; 0 if it was not
}

// The rules. The tests switch off one at a time.
const (
	newTokenForExclusive = "an exclusive lock gets a new token"
	endsWithOthers       = "nobody joins a shared token after others have had the lock"
	joinsHolders         = "nobody joins a shared token that nobody holds any more"
	breakEndsToken       = "nobody joins a shared token after Break"
	aboveClock           = "new tokens are not below the clock"
	equalMinToken        = "a shared token that is equal to MinToken is good enough"
	sharedIsChecked      = "the fence checks those who share the lock"
	sharedIsNoted        = "the fence remembers the tokens of those who share the lock"
)

// sharedChecker searches the states. One of the rules may be switched off.
type sharedChecker struct{ without string }

func (c sharedChecker) has(rule string) bool { return c.without != rule }

// grant lets the server decide on the request of process i, which asks for a token of at least min.
func (c sharedChecker) grant(s state, i, minimum int) (state, bool) {
	p, srv := &s.processes[i], &s.server
	if p.grant > 0 || srv.holders != 0 && !(p.shared && srv.shared) {
		return s, false
	}
	s.beforeGrant = s.server
	joins := p.shared && srv.shared && srv.holders != 0
	if p.shared && srv.holders == 0 && srv.joinable > 0 {
		joins = !c.has(joinsHolders) && srv.joinable == srv.counter || !c.has(endsWithOthers)
		if joins {
			srv.token = srv.joinable
		}
	}
	if joins && (srv.token < minimum || srv.token == minimum && !c.has(equalMinToken)) {
		joins = false
	}
	if !joins {
		srv.token = max(srv.counter, minimum)
		if c.has(aboveClock) {
			srv.token = max(srv.token, s.clock)
		}
		if p.shared || c.has(newTokenForExclusive) {
			srv.token++
		}
		srv.token = max(srv.token, 1)
		srv.counter = srv.token
		s.clock = max(s.clock, srv.token)
	}
	if srv.joinable = 0; p.shared {
		srv.joinable = srv.token
	} else if !c.has(endsWithOthers) {
		srv.joinable = s.beforeGrant.joinable
	}
	srv.shared = p.shared
	srv.holders |= 1 << i
	s.grants++
	p.grant, p.token = s.grants, srv.token
	return s, true
}

// request lets the fence decide on a request of process i. It returns what is wrong with the decision, or "".
func (c sharedChecker) request(s state, i int) (state, string) {
	p, f := s.processes[i], &s.fence
	checked := !p.shared || c.has(sharedIsChecked)
	if checked && p.token < f.greatest {
		if s.server.holders&(1<<i) != 0 && !s.restarted {
			return s, "the fence refuses a process that has the lock"
		}
		return s, ""
	}
	if !p.shared || c.has(sharedIsNoted) {
		f.greatest = max(f.greatest, p.token)
	}
	switch {
	case f.lastAlone > p.grant, !p.shared && f.lastShared > p.grant:
		return s, "the fence admits a request although a later holder has sent one before"
	case p.brokenAt > 0 && max(f.lastAlone, f.lastShared) > p.brokenAt:
		return s, "the fence admits a request of a process whose lock was broken, although a later holder has sent one before"
	}
	if p.shared {
		f.lastShared = max(f.lastShared, p.grant)
	} else {
		f.lastAlone = max(f.lastAlone, p.grant)
	}
	return s, ""
}

// next calls visit for each state that can follow s.
func (c sharedChecker) next(s state, visit func(next state, what, wrong string)) {
	for i, p := range s.processes {
		for _, minimum := range []int{0, s.fence.greatest} { // without and with MinToken
			if n, ok := c.grant(s, i, minimum); ok {
				visit(n, fmt.Sprintf("%d gets the token %d (shared: %t, MinToken: %d)", i, n.processes[i].token, p.shared, minimum), "")
			}
		}
		if p.grant > 0 {
			n, wrong := c.request(s, i)
			visit(n, fmt.Sprintf("%d sends a request with the token %d", i, p.token), wrong)
		}
		if s.server.holders&(1<<i) != 0 {
			n := s
			n.server.holders &^= 1 << i
			visit(n, fmt.Sprintf("the lock of %d ends", i), "")
		}
	}
	if s.server.holders != 0 {
		n := s
		for i := range n.processes {
			if n.server.holders&(1<<i) != 0 {
				n.processes[i].brokenAt = n.grants
			}
		}
		n.server.holders = 0
		if c.has(breakEndsToken) {
			n.server.joinable = 0
		} else if n.server.shared {
			n.server.counter-- // so the next token is the same again
			n.clock--
		}
		n.beforeGrant = n.server
		visit(n, "the lock is broken", "")
	}
	if !s.restarted {
		n := s
		n.server, n.restarted = s.beforeGrant, true
		visit(n, "the server restarts without the latest grant", "")
	}
}

// search looks at all states. It returns their number and, if anything is wrong, the shortest way there.
func (c sharedChecker) search() (states int, wrong string) {
	type step struct {
		from state
		what string
	}
	came := make(map[state]step)
	var queue []state
	for shared := range 8 { // a set of processes
		var s state
		for i := range s.processes {
			s.processes[i].shared = shared&(1<<i) != 0
		}
		came[s] = step{}
		queue = append(queue, s)
	}
	for len(queue) > 0 && wrong == "" {
		s := queue[0]
		queue = queue[1:]
		c.next(s, func(next state, what, fault string) {
			if fault != "" && wrong == "" {
				story := []string{fault, what}
				for at := s; came[at].what != ""; at = came[at].from {
					story = append(story, came[at].what)
				}
				wrong = strings.Join(story, "\n  before: ")
			}
			if _, seen := came[next]; !seen {
				came[next] = step{s, what}
				queue = append(queue, next)
			}
		})
	}
	return len(came), wrong
}

func TestSharedTokensKeepTheOrderOfTheHolders(t *testing.T) {
	states, wrong := sharedChecker{}.search()
	require.Empty(t, wrong)
	require.Greater(t, states, 10_000)
	t.Logf("%d states", states)
}

// Each rule is needed. The log shows the shortest way to a fault without it.
func TestEachRuleForSharedTokensIsNeeded(t *testing.T) {
	for _, rule := range []string{
		newTokenForExclusive, endsWithOthers, joinsHolders, breakEndsToken, aboveClock, equalMinToken, sharedIsChecked, sharedIsNoted,
	} {
		t.Run(rule, func(t *testing.T) {
			states, wrong := sharedChecker{without: rule}.search()
			require.NotEmpty(t, wrong, "nothing is wrong in %d states", states)
			t.Log(wrong)
		})
	}
}
