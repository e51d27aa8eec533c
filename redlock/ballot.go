package redlock

import (
	"cmp"
	"slices"
	"time"

	"github.com/fencelock/fencelock"
)

// verdict is what a node says to a proposal. acquire.lua explains the reasons.
type verdict int

const (
	silent   verdict = iota // no answer yet, or none at all
	accepted                // the attempt has the lock at this node
	held                    // somebody else has it
	stale                   // the node has accepted greater tokens, whether or not the lock is free
	ahead                   // the tokens are more than a day ahead of the node's counter and clock
)

// vote is a node's answer to a proposal.
type vote struct {
	verdict
	counter fencelock.Token // the last token that the node has accepted, 0 if it remembers none
	isNew   bool            // accepted: the node may have remembered no token before
	uptime  time.Duration   // accepted: since the node has started, see restart.go

	knownClock fencelock.Token // from any refusal of the node in this round, or 0

	// Only with a refusal:
	now    fencelock.Token // the node's clock
	left   time.Duration   // for how long the lock is held there
	holder string          // the attempt that has it
	text   string          // what its process says about itself, if it is known
}

// greatest is the token that the next proposal has to exceed at this node. A node that remembers no token accepts only
// tokens above its clock minus a day. That limit rises while the proposal is on its way, so we add a minute.
func (v vote) greatest() fencelock.Token {
	if v.counter == 0 {
		return v.now - day + minute
	}
	return v.counter
}

// mayAccept reports whether the node would accept t now, as far as its vote tells.
func (v vote) mayAccept(t fencelock.Token) bool {
	switch v.verdict {
	case silent:
		return true
	case held:
		return false
	}
	return t > v.greatest() && t-day <= max(v.counter, v.now)
}

// result is what the votes on a proposal amount to.
type result int

const (
	undecided result = iota
	won              // a majority has accepted the block
	outdated         // a higher block may succeed
	refused          // somebody else has the lock at a majority of the nodes
	split            // nobody has a majority that we can trust
)

// ballot collects the votes on one proposal and decides what follows from them. It knows neither the network nor a
// clock, so tests can run it against any order of messages.
type ballot struct {
	block
	votes []vote        // by node
	ttl   time.Duration // for how long another holder may count on a vote that a restart has erased
}

func newBallot(nodes int, b block, ttl time.Duration) *ballot {
	return &ballot{block: b, votes: make([]vote, nodes), ttl: ttl}
}

func (b *ballot) quorum() int { return len(b.votes)/2 + 1 }

// result says what the votes amount to if as many nodes as missing may still answer.
func (b *ballot) result(missing int) result {
	var of [ahead + 1]int
	forgotten := false
	for _, v := range b.votes {
		of[v.verdict]++
		forgotten = forgotten || v.isNew
	}
	higher := of[stale] + of[ahead]
	switch {
	case of[accepted] >= b.quorum():
		// If nodes have lost their memory, perhaps no node of this majority knows the last grant. So no answer may show
		// greater tokens, and if a node remembered nothing, we wait for the others.
		if b.isBehind() {
			return outdated
		}
		doubtful := b.isDoubtful()
		if (forgotten || doubtful) && missing > 0 {
			return undecided
		}
		if doubtful && b.has(held) {
			return split
		}
		return won
	case of[accepted]+missing >= b.quorum():
		return undecided
	case of[accepted]+missing+higher >= b.quorum():
		if missing > 0 && b.isApart() {
			return undecided // only the missing votes can tell which tokens are worth proposing
		}
		return outdated
	case missing > 0:
		return undecided // nothing can be won any more, but votes that are still to come have to be given back
	case len(b.leftAtHolder()) >= b.quorum():
		return refused
	}
	return split
}

// isBehind reports whether a node that has not accepted the block knows tokens that are not below it.
func (b *ballot) isBehind() bool {
	return slices.ContainsFunc(b.votes, func(v vote) bool {
		return v.verdict > accepted && v.counter >= b.first && b.isExceedable(max(v.counter, b.last))
	})
}

// highest returns the greatest token that a majority may still exceed: minimum, or what a node has accepted. It reports
// false if there is none.
func (b *ballot) highest(minimum fencelock.Token) (greatest fencelock.Token, ok bool) {
	for _, v := range b.votes {
		if t := max(minimum, v.greatest()); v.verdict != silent && t >= greatest && b.isExceedable(t) {
			greatest, ok = t, true
		}
	}
	return greatest, ok
}

// isExceedable reports whether a majority may accept a token above t. Without this check, one node whose counter is out of
// reach for the others could spoil the name.
func (b *ballot) isExceedable(t fencelock.Token) bool {
	accepting := count(b.votes, func(v vote) bool { return v.mayAccept(t + 1) })
	return t < maxToken && accepting >= b.quorum()
}

// isApart reports whether too few of the nodes that have answered accept a common token, although
// none of them has voted held.
//
// While only a minority has answered, it is enough if those nodes agree. A vote of ahead is the
// exception: it may come from an outlier, which must not lower the next proposal on its own.
func (b *ballot) isApart() bool {
	if b.has(held) {
		return false
	}
	needed := b.quorum()
	if !b.has(ahead) {
		needed = min(needed, count(b.votes, func(v vote) bool { return v.verdict != silent }))
	}
	latest := slices.MaxFunc(b.votes, func(v, w vote) int { return cmp.Compare(v.now, w.now) }).now
	return !slices.ContainsFunc(b.votes, func(candidate vote) bool {
		return needed <= count(b.votes, func(v vote) bool {
			v.now = cmp.Or(v.now, v.knownClock, latest) // a node that accepts does not tell its clock
			return v.verdict != silent && v.mayAccept(candidate.greatest()+1)
		})
	})
}

func (b *ballot) has(kind verdict) bool {
	return slices.ContainsFunc(b.votes, func(v vote) bool { return v.verdict == kind })
}

// hasForgetful reports whether a node has refused the block because it remembers no tokens. It accepts only single
// ones.
func (b *ballot) hasForgetful() bool {
	return slices.ContainsFunc(b.votes, func(v vote) bool { return v.now > 0 && v.counter == 0 })
}

// leftAtHolder returns, for the attempt that has the lock at the most nodes, for how long it has it at each, in
// rising order.
func (b *ballot) leftAtHolder() (most []time.Duration) {
	for _, v := range b.votes {
		var left []time.Duration
		for _, other := range b.votes {
			if v.verdict == held && other.verdict == held && v.holder == other.holder {
				left = append(left, other.left)
			}
		}
		if len(left) > len(most) {
			most = left
		}
	}
	slices.Sort(most)
	return most
}

// holderText returns what the holder says about itself, if a node knows it.
func (b *ballot) holderText() string {
	for _, v := range b.votes {
		if v.text != "" {
			return v.text
		}
	}
	return ""
}

// nodesClock returns the median of the clocks that the nodes have told. It returns 0 if no majority has told one, because a
// single clock may be wrong.
func (b *ballot) nodesClock() fencelock.Token {
	var clocks []fencelock.Token
	for _, v := range b.votes {
		if v.now > 0 {
			clocks = append(clocks, v.now)
		}
	}
	if len(clocks) < b.quorum() {
		return 0
	}
	slices.Sort(clocks)
	return clocks[(len(clocks)-1)/2]
}
