package redlock

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
)

// startApart starts a node for each number, whose counter of "x" is so many days ahead.
func startApart(t *testing.T, days ...fencelock.Token) ensemble {
	t.Helper()
	e := start(t, len(days))
	for i, node := range e {
		node.Do("HSET", stateKey("x"), "counter", (clockNow() + days[i]*day).String())
	}
	return e
}

// slowToAccept delays the replies in which a node accepts a proposal, as a slow fsync does.
func slowToAccept(nodes []redis.UniversalClient) []redis.UniversalClient {
	isAccepted := func(c redis.Cmder) bool {
		cmd, ok := c.(*redis.Cmd)
		return ok && strings.HasPrefix(fmt.Sprint(cmd.Val()), replyAccepted)
	}
	for _, node := range nodes {
		node.AddHook(hook(func(_ context.Context, cmds []redis.Cmder, send func() error) error {
			err := send()
			if slices.ContainsFunc(cmds, isAccepted) {
				time.Sleep(10 * time.Millisecond)
			}
			return err
		}))
	}
	return nodes
}

// makeUnresponsive lets n count as silent for an hour, until it answers.
func makeUnresponsive(n *node) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.silentSince, n.lastEnd = time.Now().Add(-time.Hour), time.Now()
}

// A caller that gets ErrHeld skips its job, and nobody learns that the nodes need repair.
func TestNodesThatAreDaysApartAreNotTakenForAHolder(t *testing.T) {
	t.Parallel()
	for _, days := range [][]fencelock.Token{{0, 3, 6}, {0, 3, 3, 6, 6}} {
		t.Run(fmt.Sprint(days), func(t *testing.T) {
			t.Parallel()
			e := startApart(t, days...)
			l := open(t, slowToAccept(clients(t, e.addrs()...)), NodeTimeout(time.Hour))
			_, err := l.TryAcquire(within(t, generous), "x")
			require.ErrorContains(t, err, "check the clocks")
			require.NotErrorIs(t, err, fencelock.ErrHeld)
			require.NotErrorAs(t, err, new(lease.Delay), "no node is missing, so waiting is of no use")
			require.NoError(t, l.driver.wait(within(t, generous)))
			require.Empty(t, e.residue())
		})
	}
}

func TestALockWaitsForTheOnlyNodeThatCouldCompleteAMajority(t *testing.T) {
	t.Parallel()
	e := startApart(t, 0, 3, 0)
	e[2].Do("ACL", "SETUSER", "default", "-@scripting")
	l := open(t, slowToAccept(clients(t, e.addrs()...)), NodeTimeout(time.Hour))
	_, err := l.TryAcquire(within(t, generous), "x")
	require.ErrorContains(t, err, "check the clocks")
	require.ErrorContains(t, err, e[2].Addr())
	require.NotErrorIs(t, err, fencelock.ErrHeld)
	require.ErrorAs(t, err, new(lease.Delay), "a wait that ends would not name the cause")
	require.NoError(t, l.driver.wait(within(t, generous)))
	require.Less(t, e[:1].scriptCalls(), 4*maxProposals, "one round shows that the nodes are apart")

	// The node returns when the engine undoes the waiter's first attempt.
	nodes := clients(t, e.addrs()...)
	nodes[0].AddHook(hook(func(_ context.Context, cmds []redis.Cmder, send func() error) error {
		for _, cmd := range cmds {
			if slices.Contains(cmd.Args(), forRelease) {
				e[2].Do("ACL", "SETUSER", "default", "+@scripting")
			}
		}
		return send()
	}))
	release(t, acquire(t, open(t, nodes), "x"))
}

// The late node answers when an ordinary attempt would have given up on it.
func TestAnAttemptWaitsForALateNodeIfTheOthersAreApart(t *testing.T) {
	t.Parallel()
	for name, step := range map[string]time.Duration{"counter": 0, "counter and clock": 72 * time.Hour} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := startApart(t, 0, 3, 0)
			e[1].StepClock(step)
			var late atomic.Pointer[node]
			nodes := slowToAccept(clients(t, e.addrs()...))
			nodes[2].AddHook(hook(func(_ context.Context, cmds []redis.Cmder, send func() error) error {
				if slices.ContainsFunc(cmds, isScript) {
					for range 100 { // each reply to an earlier call makes the node responsive again
						makeUnresponsive(late.Load())
						time.Sleep(time.Millisecond)
					}
				}
				return send()
			}))
			l := open(t, nodes, NodeTimeout(time.Hour))
			late.Store(l.driver.nodes[2])
			lock, err := l.TryAcquire(within(t, generous), "x")
			require.NoError(t, err)
			release(t, lock)
		})
	}
}

func TestAnAttemptDoesNotWaitAgainForANodeThatHasFailedIt(t *testing.T) {
	t.Parallel()
	e := startApart(t, 0, 3, 0)
	nodes := clients(t, e.addrs()...)
	var failed atomic.Bool
	nodes[2].AddHook(hook(func(_ context.Context, cmds []redis.Cmder, send func() error) error {
		if slices.ContainsFunc(cmds, isScript) {
			if !failed.Swap(true) {
				return context.DeadlineExceeded
			}
			<-t.Context().Done()
		}
		return send()
	}))
	l := open(t, nodes, NodeTimeout(time.Hour))
	makeUnresponsive(l.driver.nodes[2])
	// With this MinToken, the first ballot shows the distance in any order of the replies.
	_, err := l.TryAcquire(within(t, generous), "x", fencelock.MinToken(clockNow()+3*day))
	require.ErrorIs(t, err, errApart)
}

// The attempt has returned votes for tokens that no node accepts, and must not propose lower ones.
// A new attempt may, so the error must not end a wait or an election.
func TestAnAttemptThatIsStuckAboveTheNodesStartsOver(t *testing.T) {
	t.Parallel()
	d, r := dialWithoutTimeouts(t, start(t, 3).addrs()).driver, requestFor("x", 1)
	p := d.newProposer(r)
	p.floor = clockNow() + 3*day
	_, err := d.acquire(within(t, generous), r, p)
	require.ErrorIs(t, err, fencelock.ErrHeld)
	require.False(t, lease.IsDefinite(err), "the engine has to undo the attempt")
}

// A node with an old counter accepts a proposal from days ago, but would also accept a current one.
func TestAClientWhoseClockIsBehindDoesNotSeeTheNodesAsApart(t *testing.T) {
	now := clockNow()
	low := now - 3*day
	votes := []vote{{verdict: accepted, counter: low}, {verdict: stale, counter: now, now: now}, {}}
	require.False(t, (&ballot{block: block{low, low}, votes: votes}).isApart())
}

func TestABallotWaitsForMoreVotesOnlyIfTheNodesAreApart(t *testing.T) {
	now := clockNow()
	near := vote{verdict: stale, counter: now + minute, now: now}
	far := vote{verdict: stale, counter: now + 3*day, now: now}
	behind := vote{verdict: ahead, counter: now - 3*day, now: now - 3*day}
	taken := vote{verdict: held, counter: now - 1, now: now}
	var down, late vote
	for what, c := range map[string]struct {
		votes []vote
		want  result
	}{
		"two nodes are apart":              {[]vote{near, far, late}, undecided},
		"a minority is apart":              {[]vote{near, far, down, down, late}, undecided},
		"one is behind, and one is down":   {[]vote{behind, down, late}, undecided},
		"one is stale, and one is down":    {[]vote{near, down, late}, outdated},
		"a majority is far ahead":          {[]vote{far, far, late}, outdated},
		"a majority is far behind":         {[]vote{behind, behind, late}, outdated},
		"a majority can do without a node": {[]vote{near, near, near, far, late}, outdated},
		"the lock is contended":            {[]vote{near, taken, late}, outdated},
	} {
		require.Equal(t, c.want, (&ballot{block: block{now, now}, votes: c.votes}).result(1), what)
		require.NotEqual(t, undecided, (&ballot{block: block{now, now}, votes: c.votes}).result(0), what)
	}
}

func TestTheErrorAsksForNoNodeIfAllHaveAnswered(t *testing.T) {
	require.EqualError(t, new(driver).nodesApart(make([]error, 3)), errApart.Error())
}
