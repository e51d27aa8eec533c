package redlock

import "github.com/fencelock/fencelock"

// proposer chooses the blocks of one attempt, through all its rounds. Like ballot, it knows neither
// the network nor a clock.
//
// When an attempt returns its votes, a node deletes the attempt's lock unless that has a greater
// token than the call names. Such a call may arrive at any later time. So the attempt must never
// again propose a block that is not above that token, or the call could delete a lock that has been
// granted. lastTokens cannot ensure that, because it forgets.
type proposer struct {
	tokens  *lastTokens
	key     string
	minimum fencelock.Token // all tokens must be greater
	size    int             // of a block, at most

	greatest fencelock.Token // that the attempt has proposed
	floor    fencelock.Token // the greatest token up to which it has returned votes
}

// first returns the first block of a round.
func (p *proposer) first(now fencelock.Token) block {
	b := p.tokens.firstProposal(p.key, max(p.minimum, p.floor), now, p.size)
	p.greatest = max(p.greatest, b.last)
	return b
}

// next returns the block that follows one that was outdated. It is lower only if no majority accepts
// a higher one. next reports false if a majority accepts no block that the attempt may propose.
func (p *proposer) next(votes *ballot, now fencelock.Token) (block, bool) {
	p.tokens.raise(p.key, votes.last, now) // in case it has been forgotten
	b, ok := p.tokens.nextProposal(p.key, votes, max(p.minimum, p.floor), now, p.size)
	p.greatest = max(p.greatest, b.last)
	return b, ok
}

// isJump reports whether the votes for a block have to be returned before next is proposed. Usually,
// the release of next also frees the nodes that accepted the block, and makes the others refuse it
// if it arrives late. That fails if a node ignores next because it is a day ahead. We do not know
// how close to that limit a silent node is, so any jump of a minute counts.
func isJump(b, next block) bool { return next.last > b.last+minute }

// giveBack notes that the attempt returns its votes for b, and returns the tokens to name in the
// calls. If the round is over, that includes the votes for a higher block before b.
func (p *proposer) giveBack(b block, roundIsOver bool) []fencelock.Token {
	lasts := []fencelock.Token{b.last}
	if roundIsOver && p.greatest > b.last {
		lasts = append(lasts, p.greatest)
	}
	p.floor = max(p.floor, lasts[len(lasts)-1])
	return lasts
}

// isStuck reports whether only the floor keeps the attempt from a block that a majority accepts.
// Then it takes a new attempt.
func (p *proposer) isStuck(votes *ballot) bool {
	_, ok := votes.highest(p.minimum)
	return ok
}
