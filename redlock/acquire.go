package redlock

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
)

const (
	// If several processes try at the same moment, each may get the votes of some nodes, and none a majority. Then all give
	// their votes back and try again after a random pause. The pauses double until somebody is alone.
	firstSplitPause = 2 * time.Millisecond
	lastSplitPause  = 128 * time.Millisecond

	// maxProposals is how many blocks one round proposes. It needs another one if the nodes have accepted greater tokens
	// meanwhile.
	maxProposals = 4
)

var errSplit = errors.New("no attempt has a majority")

// Try implements lease.Driver.
func (d *driver) Try(ctx context.Context, r lease.Request) (lease.Grant, error) {
	return d.acquire(ctx, r)
}

// acquire makes rounds until one gets the lock, or until somebody else is known to have it. If the request waits in the
// nodes' queues, place is its place there. After any error except HeldError, something may remain at the nodes, and the
// engine calls Undo.
func (d *driver) acquire(ctx context.Context, r lease.Request, place ...string) (lease.Grant, error) {
	for pause := firstSplitPause; ; pause *= 2 {
		if ctx.Err() != nil { // askAll would still send the proposal, and it could get the lock
			return lease.Grant{}, ctx.Err()
		}
		g, err := d.runRound(ctx, r, place)
		switch {
		case err == nil && d.source != nil:
			return d.withOwnToken(ctx, r, g)
		case err != errSplit:
			return g, err
		case pause > lastSplitPause:
			return g, &fencelock.HeldError{}
		}
		sleep(ctx, rand.N(pause))
	}
}

// runRound proposes blocks of tokens until a majority of the nodes accepts one, or until it is clear that none will. In the
// usual case, that is one round trip.
func (d *driver) runRound(ctx context.Context, r lease.Request, place []string) (lease.Grant, error) {
	size, minimum := r.Tokens, r.Min
	if d.source != nil {
		size, minimum = 1, 0 // they concern the tokens of the source
	}
	if minimum >= maxToken {
		return lease.Grant{}, farAhead(minimum)
	}
	b := newBallot(len(d.nodes), d.tokens.firstProposal(r.Key, minimum, d.now(), size))
	mayHold := make([]bool, len(d.nodes)) // which nodes may have accepted a block
	for range maxProposals {
		result, sent := undecided, time.Now()
		call, proposal := d.acquireCall(r, b.block, place), b.block
		errs := askAll(ctx, d, d.callTimeout(r.TTL), func(ctx context.Context, n *node) (vote, error) {
			return voteOf(n.run(ctx, call)[0], proposal)
		}, func(node int, v vote, missing int) bool {
			b.votes[node] = v
			result = b.result(missing)
			return result != undecided
		})
		if result == undecided && ctx.Err() == nil { // after a cancellation, the missing votes still count
			result = b.result(0)
		}
		if result == won {
			return lease.Grant{
				First: b.first, Last: b.last, Since: sent, TTL: r.TTL.Truncate(time.Millisecond), State: b.block, HolderMissing: true,
			}, nil
		}
		for i, err := range errs {
			mayHold[i] = mayHold[i] || b.votes[i].verdict == accepted || err != nil && !errors.As(err, new(unsentError))
		}
		d.adjustClock(b.nodesClock(), sent)
		switch {
		case ctx.Err() != nil:
			return lease.Grant{}, ctx.Err()
		case result == outdated:
			if proposal, ok := d.tokens.nextProposal(r.Key, b, minimum, d.now(), size); ok {
				// Usually, the release of the next block also frees the nodes that accepted this one, and makes the others refuse
				// it if it arrives late. That fails if the next block is lower, or if a node ignores it because it is a day
				// ahead. We do not know how close to that limit a silent node is, so any jump of a minute counts.
				if proposal.last < b.last || proposal.last > b.last+minute {
					d.returnVotes(ctx, r, b.last, mayHold, place)
				}
				b = newBallot(len(d.nodes), proposal)
				continue
			}
			if len(b.leftAtHolder()) == 0 { // a node at which somebody has the lock may accept a token later
				return lease.Grant{}, d.noCommonToken(ctx, r, b, minimum)
			}
		case answered(errs) < d.quorum():
			err := d.tooFewAnswers(errs)
			if len(place) == 0 && !slices.Contains(mayHold, true) {
				err = lease.Definite(err)
			}
			return lease.Grant{}, err
		}
		d.returnVotes(ctx, r, b.last, mayHold, place)
		if result == refused {
			left := b.leftAtHolder() // the holder loses its majority after the time below, unless it renews
			return lease.Grant{}, &fencelock.HeldError{For: left[len(left)-d.quorum()], Holder: b.holderText()}
		}
		return lease.Grant{}, errSplit
	}
	d.returnVotes(ctx, r, b.last, mayHold, place) // others were quicker each time
	return lease.Grant{}, errSplit
}

// returnVotes ends what a refused attempt has at the nodes that may have accepted it.
func (d *driver) returnVotes(ctx context.Context, r lease.Request, last fencelock.Token, mayHold []bool, place []string) {
	if !slices.Contains(mayHold, true) {
		return
	}
	askAll(ctx, d, d.callTimeout(r.TTL), func(ctx context.Context, n *node) (s standing, err error) {
		if mayHold[n.index] {
			s, err = d.endAt(ctx, n, r, last, forRefusal, place...)
		}
		return s, err
	}, func(int, standing, int) bool { return false })
}

// noCommonToken ends an attempt for which there is no token that a majority accepts.
func (d *driver) noCommonToken(ctx context.Context, r lease.Request, b *ballot, minimum fencelock.Token) error {
	_ = d.undo(ctx, r, b.last, forRelease)
	if minimum > 0 {
		return farAhead(minimum)
	}
	return errors.New("redlock: no majority of the nodes accepts the same token, because their clocks or token counters are more than " +
		"a day apart; check the clocks of the nodes")
}

func farAhead(minimum fencelock.Token) error {
	return lease.Unfit(fmt.Errorf("redlock: MinToken(%d) is more than a day ahead of the clocks and token counters of the nodes; "+
		"check where the number comes from", minimum))
}

// now returns the time by the nodes' clocks, in the microseconds that tokens are made of.
func (d *driver) now() fencelock.Token {
	return fencelock.Token(time.Now().UnixMicro() + d.clockOffset.Load())
}

// adjustClock corrects our clock if it differs from that of the nodes, which have told theirs since we sent a request. The
// correction is as small as possible. So if the clocks agree, it stays zero, however long the answers take.
func (d *driver) adjustClock(nodes fencelock.Token, sent time.Time) {
	if nodes > 0 {
		lowest, highest := int64(nodes)-time.Now().UnixMicro(), int64(nodes)-sent.UnixMicro()
		d.clockOffset.Store(max(lowest, min(0, highest)))
	}
}
