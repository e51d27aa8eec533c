package redlock

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
)

func TestWhatVotesAmountTo(t *testing.T) {
	now := clockNow()
	b := block{now, now + 9}
	yes := vote{verdict: accepted, counter: b.last}
	forgetful := vote{verdict: accepted, counter: b.last, isNew: true}
	heldBy := func(holder string) vote { return vote{verdict: held, counter: now - 1, now: now, holder: holder} }
	knows := func(counter fencelock.Token) vote { return vote{verdict: stale, counter: counter, now: now} }
	none := vote{}
	for what, c := range map[string]struct {
		votes   []vote
		missing int
		want    result
	}{
		"a majority has accepted":                            {[]vote{yes, yes, none}, 1, won},
		"a majority may still accept":                        {[]vote{yes, heldBy("x"), none}, 1, undecided},
		"a majority belongs to somebody else":                {[]vote{yes, heldBy("x"), heldBy("x")}, 0, refused},
		"others may have a majority, and one has not voted":  {[]vote{heldBy("x"), heldBy("x"), none}, 1, undecided},
		"each has one vote":                                  {[]vote{yes, heldBy("x"), heldBy("y")}, 0, split},
		"one node does not answer, and nobody has two votes": {[]vote{yes, heldBy("x"), none}, 0, split},
		"the counters of a majority are higher":              {[]vote{knows(now + 20), knows(now + 20), none}, 1, outdated},
		"the third node knows a higher token":                {[]vote{yes, yes, knows(now + 20)}, 0, outdated},
		"the third node knows a token of the block":          {[]vote{yes, yes, knows(now)}, 0, outdated},
		"the third node is out of reach for the others":      {[]vote{yes, yes, knows(now + 30*day)}, 0, won},
		"a node has forgotten its tokens, and one may know":  {[]vote{forgetful, yes, none}, 1, undecided},
		"a node has forgotten its tokens, and nobody knows":  {[]vote{forgetful, yes, none}, 0, won},
	} {
		require.Equal(t, c.want, (&ballot{block: b, votes: c.votes}).result(c.missing), what)
	}
}

// If a single wrong clock were enough, a process would propose tokens that the other nodes refuse. A node that accepts them
// would then have no token in common with the others for days.
func TestClockOfOneNodeIsNotAdopted(t *testing.T) {
	now := clockNow()
	told := func(now fencelock.Token) vote { return vote{verdict: held, now: now} }
	require.Zero(t, (&ballot{votes: []vote{{verdict: accepted}, told(now + 2*day), {}}}).nodesClock())
	require.Equal(t, now, (&ballot{votes: []vote{told(now), told(now + 2*day), {}}}).nodesClock())
}

// After a jump of two clocks by more than a week, these nodes have forgotten their tokens. What they accept depends on their
// clocks, which go on while the next proposal is on its way.
func TestNextProposalSuitsTheClocksOfAMomentLater(t *testing.T) {
	now := clockNow()
	const jump = 600 * day
	votes := []vote{{verdict: stale, now: now + jump}, {verdict: stale, now: now + jump}, {verdict: ahead, counter: now, now: now}}
	next, ok := new(lastTokens).nextProposal("x", &ballot{votes: votes}, 0, now, 1)
	require.True(t, ok)
	require.Greater(t, next.first, now+jump+fencelock.Token(time.Second.Microseconds())-day, "what acquire.lua demands a second later")
}
