package redlock

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
)

// The driver's own ballots against nodes in memory, over a network that loses, delays, copies and reorders messages, with
// locks that expire at any moment and clocks that say anything. Each grant must have greater tokens than all grants
// before the attempt began. Also, once a node has ended an attempt, the attempt must not get the lock there again.
// And no late return of votes may delete a lock that the attempt counts on, although processes forget their tokens.
func TestNoOrderOfMessagesBreaksTheTokens(t *testing.T) {
	for _, nodes := range []int{3, 5} {
		t.Run(strconv.Itoa(nodes), func(t *testing.T) {
			n := runs(100_000)
			grants, bad := search(n, func(seed uint64) *world { return newWorld(seed, nodes) })
			require.Empty(t, bad)
			require.Greater(t, grants, n/2, "the search has hardly granted anything")
			t.Logf("%d runs, %d grants", n, grants)
		})
	}
}

// The search must find each of these faults, or it shows nothing.
func TestSearchFindsBrokenRules(t *testing.T) {
	faults := map[string]func(*world){
		"a node accepts what is equal to its counter": func(w *world) {
			for _, n := range w.nodes {
				n.acceptsEqual = true
			}
		},
		"votes on several proposals are added up": func(w *world) { w.addsProposals = true },
		"a minority is enough":                    func(w *world) { w.minorityWins = true },
		"a node forgets a few tokens":             func(w *world) { w.forgets = true },
		"a release does not say the last token":   func(w *world) { w.releasesWithoutToken = true },
		"an attempt keeps no floor of its own":    func(w *world) { w.keepsNoFloor = true },
		"votes are returned before a lower block": func(w *world) { w.returnsBeforeLower = true },
	}
	for name, breakRule := range faults {
		t.Run(name, func(t *testing.T) {
			_, bad := search(100_000, func(seed uint64) *world {
				w := newWorld(seed, 3)
				breakRule(w)
				return w
			})
			require.NotEmpty(t, bad)
			t.Log(bad)
		})
	}
}

// searchShare is the part of the runs that is made: one in so many.
var searchShare = 1

func runs(n int) int {
	if testing.Short() {
		n /= 25
	}
	return n / searchShare
}

// search runs worlds until one goes wrong, and says what it found.
func search(n int, create func(seed uint64) *world) (grants int, bad string) {
	var next, total atomic.Int64
	var found atomic.Pointer[string]
	var all sync.WaitGroup
	for range runtime.GOMAXPROCS(0) {
		all.Go(func() {
			for found.Load() == nil {
				seed := next.Add(1)
				if seed > int64(n) {
					return
				}
				w := create(uint64(seed))
				if s := w.run(); s != "" {
					s = fmt.Sprintf("seed %d: %s", seed, s)
					found.Store(&s)
				}
				total.Add(int64(len(w.grants)))
			}
		})
	}
	all.Wait()
	if s := found.Load(); s != nil {
		bad = *s
	}
	return int(total.Load()), bad
}

// world is some clients and nodes, and the messages between them. One step is one event; there is no other time.
type world struct {
	*rand.Rand
	nodes    []*model
	ended    []map[string]fencelock.Token // by node: up to which token it has ended each attempt
	clients  []*simClient
	messages []message
	grants   []grant
	attempts int

	// If restarting is set, that node restarts once, and nothing else depends on time. Then the world
	// checks that there is one holder, instead of the tokens.
	restarting   *model
	hasRestarted bool

	// Faults.
	addsProposals, minorityWins, forgets, releasesWithoutToken, keepsNoFloor, returnsBeforeLower bool
}

type grant struct {
	block
	known fencelock.Token // the greatest token that was granted before this attempt began
}

// simClient is one process, with the parts of the driver that decide.
type simClient struct {
	skew     fencelock.Token // of its clock
	tokens   lastTokens
	proposer *proposer // of the attempt
	ballot   *ballot   // nil while it neither tries nor holds
	missing  int       // answers
	attempt  string
	known    fencelock.Token
	holds    bool
}

// message is a proposal, a release, a return of votes, or the answer to a proposal.
type message struct {
	client, node             int
	attempt                  string
	block                    block
	release, refusal, answer bool
	vote                     vote
}

func newWorld(seed uint64, nodes int) *world {
	w := &world{Rand: rand.New(rand.NewPCG(seed, 1))}
	start := 30 * day
	for range nodes {
		n := &model{now: start + w.skew()}
		if w.IntN(4) > 0 {
			n.counter = n.now - fencelock.Token(w.IntN(20))
		}
		w.nodes, w.ended = append(w.nodes, n), append(w.ended, make(map[string]fencelock.Token))
	}
	for range 2 + w.IntN(2) {
		w.clients = append(w.clients, &simClient{skew: start + w.skew()})
	}
	return w
}

// skew is mostly as long as a run, so that tokens meet, and sometimes much longer.
func (w *world) skew() fencelock.Token {
	switch w.IntN(8) {
	case 0:
		return 2*day - fencelock.Token(w.Int64N(4*int64(day)))
	case 1:
		return hour - fencelock.Token(w.Int64N(2*int64(hour)))
	}
	return fencelock.Token(w.IntN(60) - 30)
}

// run returns what went wrong, or "".
func (w *world) run() string {
	for step := range 50 * len(w.nodes) {
		now := fencelock.Token(step)
		for _, n := range w.nodes {
			n.now++
		}
		bad := ""
		switch w.IntN(4 * len(w.nodes)) {
		case 0:
			w.loseALock()
		case 1, 2, 3:
			bad = w.act(w.IntN(len(w.clients)), now)
		default:
			if len(w.messages) > 0 {
				bad = w.deliver(now)
			}
		}
		if bad != "" {
			return bad
		}
	}
	return ""
}

// loseALock lets a lock expire, or restarts a node.
func (w *world) loseALock() {
	switch {
	case w.restarting == nil:
		w.nodes[w.IntN(len(w.nodes))].expire()
	case !w.hasRestarted && w.IntN(4) == 0:
		w.restarting.restart()
		w.hasRestarted = true
	}
}

// act lets a client do something on its own.
func (w *world) act(i int, now fencelock.Token) string {
	c := w.clients[i]
	if w.IntN(6) == 0 { // it has used many other names
		c.tokens.names = nil
	}
	switch {
	case c.holds: // ends its lease, knowingly or not
		c.holds = false
		if w.IntN(3) > 0 {
			w.release(i, now)
		}
		c.ballot = nil
	case c.ballot == nil:
		w.attempts++
		c.attempt = attemptID(w.attempts)
		c.known = 0
		for _, g := range w.grants {
			c.known = max(c.known, g.last)
		}
		c.proposer = &proposer{tokens: &c.tokens, key: "x", size: 1 + w.IntN(6)}
		w.propose(i, c.proposer.first(now+c.skew))
	case w.restarting == nil && w.IntN(3) == 0: // has waited long enough
		return w.decide(i, c.ballot.result(0), now)
	}
	return ""
}

func (w *world) propose(i int, b block) {
	c := w.clients[i]
	c.ballot, c.missing = newBallot(len(w.nodes), b, time.Minute), len(w.nodes)
	for n := range w.nodes {
		w.messages = append(w.messages, message{client: i, node: n, attempt: c.attempt, block: b})
	}
}

// release ends the attempt of a client at all nodes. Like Undo, it names the greatest token that the client knows.
func (w *world) release(i int, now fencelock.Token) {
	c := w.clients[i]
	last := max(c.tokens.get("x"), c.ballot.last)
	if w.releasesWithoutToken {
		last = 1
	}
	for n := range w.nodes {
		w.messages = append(w.messages, message{client: i, node: n, attempt: c.attempt, block: block{last: last}, release: true})
	}
}

// returnVotes gives back the votes of a client's ballot. The attempt goes on.
func (w *world) returnVotes(i int, roundIsOver bool) {
	c := w.clients[i]
	for _, last := range c.proposer.giveBack(c.ballot.block, roundIsOver) {
		for n := range w.nodes {
			w.messages = append(w.messages, message{client: i, node: n, attempt: c.attempt, block: block{last: last}, refusal: true})
		}
	}
	if w.keepsNoFloor {
		c.proposer.floor = 0
	}
}

// deliver takes a message, or loses it, or leaves a copy.
func (w *world) deliver(now fencelock.Token) string {
	k := w.IntN(len(w.messages))
	m := w.messages[k]
	if w.IntN(8) > 0 {
		w.messages[k] = w.messages[len(w.messages)-1]
		w.messages = w.messages[:len(w.messages)-1]
	}
	if w.restarting == nil && w.IntN(12) == 0 {
		return ""
	}
	n, c := w.nodes[m.node], w.clients[m.client]
	switch {
	case m.refusal:
		counted := c.ballot != nil && n.attempt == c.attempt && n.block == c.ballot.block
		if n.release(m.attempt, m.block.last, forRefusal); counted && n.attempt == "" {
			return fmt.Sprintf("a return of the votes up to %d deletes the later block %d at node %d", m.block.last, n.block, m.node)
		}
	case m.release:
		if n.release(m.attempt, m.block.last, forRelease); n.counter >= m.block.last || w.releasesWithoutToken {
			w.ended[m.node][m.attempt] = max(w.ended[m.node][m.attempt], m.block.last)
		}
		if w.forgets {
			n.counter -= 3
		}
	case !m.answer:
		had := n.attempt == m.attempt
		m.vote, m.answer = n.acquire(m.attempt, m.block), true
		if last, ok := w.ended[m.node][m.attempt]; ok && n != w.restarting && !had && m.vote.verdict == accepted && (m.block.last <= last || w.releasesWithoutToken) {
			return fmt.Sprintf("node %d has ended attempt %s up to token %d, and accepts %d from it", m.node, m.attempt, last, m.block)
		}
		w.messages = append(w.messages, m)
	case c.ballot != nil && !c.holds && m.attempt == c.attempt && (m.block == c.ballot.block || w.addsProposals):
		if c.ballot.votes[m.node].verdict != silent {
			return "" // each call has one answer
		}
		c.missing--
		c.ballot.votes[m.node] = m.vote
		return w.decide(m.client, c.ballot.result(c.missing), now)
	}
	return ""
}

// decide does what driver.runRound does with a result.
func (w *world) decide(i int, r result, now fencelock.Token) (bad string) {
	c := w.clients[i]
	b := c.ballot
	if w.minorityWins && b.votes[0].verdict == accepted {
		r = won
	}
	if r == outdated {
		if next, ok := c.proposer.next(b, now+c.skew); ok {
			if isJump(b.block, next) || w.returnsBeforeLower && next.last < b.last {
				w.returnVotes(i, false)
			}
			w.propose(i, next)
			return ""
		}
		r = refused
	}
	switch r {
	case undecided:
	case won:
		c.holds = true
		g := grant{b.block, c.known}
		for _, h := range w.grants {
			if g.first <= h.last && h.first <= g.last {
				bad = fmt.Sprintf("the tokens %d were granted although %d had been granted", g.block, h.block)
			}
		}
		if g.first <= c.known {
			bad = fmt.Sprintf("the tokens %d were granted after %d", g.block, c.known)
		}
		if w.restarting != nil { // a node that loses its data can break the rules for tokens
			bad = w.checkOneHolder()
		}
		w.grants = append(w.grants, g)
	default:
		if w.IntN(2) == 0 { // another round, as after a split vote or in the queue
			w.returnVotes(i, true)
			w.propose(i, c.proposer.first(now+c.skew))
			break
		}
		w.release(i, now)
		c.ballot = nil
	}
	return bad
}

func (w *world) checkOneHolder() (bad string) {
	if count(w.clients, func(c *simClient) bool { return c.holds }) > 1 {
		return "there are two holders"
	}
	return ""
}
