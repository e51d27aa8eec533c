package redlock

import (
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/redisnode"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

func uptimeOf(tb testing.TB, s *testserver.Redis) time.Duration {
	tb.Helper()
	seconds, err := strconv.Atoi(s.Info("server")["uptime_in_seconds"])
	require.NoError(tb, err)
	return time.Duration(seconds) * time.Second
}

// restartUnderALock returns a lock on "x" that nodes 0 and 1 have granted. Node 1 has then restarted
// without its data.
func restartUnderALock(t *testing.T, e ensemble) fencelock.Lock {
	testlock.Eventually(t, func() bool { return uptimeOf(t, e[2]) >= 4*time.Second }, "node 2 is older")
	e[2].Do("SET", "fencelock/x", "of a contender")
	lock := acquire(t, dialWithoutTimeouts(t, e.addrs(), fencelock.Holder("")), "x")
	e[2].Do("DEL", "fencelock/x")
	e[1].Kill()
	e[1].Restart()
	return lock
}

func TestARestartOfOneNodeGivesALockNoSecondHolder(t *testing.T) {
	t.Parallel()
	e := start(t, 3)
	lock := restartUnderALock(t, e)
	other := dialWithoutTimeouts(t, e.addrs())
	for range 2 { // the second time, the node has a counter again
		_, err := other.TryAcquire(within(t, generous), "x")
		require.ErrorIs(t, err, fencelock.ErrHeld)
	}
	release(t, acquire(t, other, "free"))

	_ = lock.Release(within(t, generous)) // it may report the loss
	next := acquire(t, other, "x")
	require.Greater(t, next.Token(), lock.Token())
	release(t, next)

	e[0].Kill()
	release(t, acquire(t, other, "x")) // the restarted node completes a majority that nobody disputes
	e[0].Restart()
}

func TestANodeThatRefusesINFOStillVotes(t *testing.T) {
	t.Parallel()
	e := start(t, 3)
	for _, s := range e {
		s.Do("ACL", "SETUSER", "default", "-info")
	}
	e[2].Do("SET", "fencelock/x", "of a contender")
	release(t, acquire(t, dial(t, e.addrs()), "x"))
}

func TestAVoteTellsTheUptime(t *testing.T) {
	for answer, want := range map[string]time.Duration{
		"accepted 0":  0,
		"accepted 75": 75 * time.Second,
		"new 75":      75 * time.Second,
		"new -3600":   0, // the node's clock has been set back
		"accepted":    unknownUptime,
		"new":         unknownUptime,
	} {
		v, err := voteOf(redisnode.Result{Value: answer}, block{1, 1})
		require.NoError(t, err, answer)
		require.Equal(t, accepted, v.verdict, answer)
		require.Equal(t, want, v.uptime, answer)
	}
}

func TestWhatTheVoteOfARestartedNodeAmountsTo(t *testing.T) {
	now := clockNow()
	b := block{now, now}
	up := func(seconds time.Duration) vote {
		return vote{verdict: accepted, counter: now, uptime: seconds * time.Second}
	}
	old, young, none := up(1000), up(0), vote{}
	secretive := vote{verdict: accepted, counter: now, uptime: unknownUptime}
	taken := vote{verdict: held, counter: now - 1, now: now, holder: "x"}
	for what, c := range map[string]struct {
		votes   []vote
		missing int
		want    result
	}{
		"another node reports a holder":         {[]vote{old, young, taken}, 0, split},
		"another node may report one":           {[]vote{old, young, none}, 1, undecided},
		"the other node is down":                {[]vote{old, young, none}, 0, won},
		"the majority does not need it":         {[]vote{old, young, old, old, taken}, 0, won},
		"nobody waits for it":                   {[]vote{old, old, none}, 1, won},
		"it completes a majority of five":       {[]vote{old, young, old, taken, none}, 0, split},
		"the TTL may not be over":               {[]vote{old, up(30), taken}, 0, split},
		"the TTL is over":                       {[]vote{old, up(31), taken}, 0, won},
		"the nodes have started together":       {[]vote{up(5), up(3), taken}, 0, won},
		"it has restarted soon after the start": {[]vote{up(5), up(2), taken}, 0, split},
		"it does not tell its uptime":           {[]vote{old, secretive, taken}, 0, won},
		"only it tells its uptime":              {[]vote{secretive, young, taken}, 0, split},
	} {
		votes := ballot{block: b, votes: c.votes, ttl: 30 * time.Second}
		require.Equal(t, c.want, votes.result(c.missing), what)
	}
}

// The ballots and the network of TestNoOrderOfMessagesBreaksTheTokens, but no lock expires, and
// every answer arrives. One node restarts without its data, at any moment.
func TestNoOrderOfMessagesAroundARestartGivesTwoHolders(t *testing.T) {
	for _, nodes := range []int{3, 5} {
		t.Run(strconv.Itoa(nodes), func(t *testing.T) {
			n := runs(100_000)
			grants, bad := search(n, func(seed uint64) *world { return newRestartingWorld(seed, nodes) })
			require.Empty(t, bad)
			require.Greater(t, grants, n/2, "the search has hardly granted anything")
		})
	}
	t.Run("the search finds them if no node tells its uptime", func(t *testing.T) {
		_, bad := search(100_000, func(seed uint64) *world {
			w := newRestartingWorld(seed, 3)
			for _, n := range w.nodes {
				n.uptime = unknownUptime
			}
			return w
		})
		require.Contains(t, bad, "two holders")
	})
}

func newRestartingWorld(seed uint64, nodes int) *world {
	w := newWorld(seed, nodes)
	w.restarting = w.nodes[w.IntN(nodes)]
	for _, n := range w.nodes { // clocks that are days apart would be a second fault
		n.now, n.counter, n.uptime = 30*day, 30*day-fencelock.Token(w.IntN(20)), time.Hour
	}
	for _, c := range w.clients {
		c.skew = 30*day + fencelock.Token(w.IntN(60)-30)
	}
	return w
}
