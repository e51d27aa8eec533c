package redlock

import (
	"strconv"
	"sync"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
)

// Tokens are microseconds since 1970. The scripts calculate with them, and Lua's numbers are exact up to maxToken. The
// clocks reach it in the year 2255.
const (
	maxToken = fencelock.Token(1<<53 - 1)
	minute   = fencelock.Token(time.Minute / time.Microsecond)
	day      = fencelock.Token(lease.MaxAhead)
)

// block is a range of tokens. An attempt proposes it to the nodes, and the holder passes its tokens on one by one.
type block struct{ first, last fencelock.Token }

// propose returns the longest block of at most size tokens that begins above floor and ends at now, or a single token if
// floor is not below now. Since a block consists of microseconds that have passed, the tokens do not run ahead of the
// clocks, however often a lock changes hands.
func propose(floor, now fencelock.Token, size int) block {
	n := fencelock.Token(max(size, 1)) - 1
	first := max(floor+1, now-n, 1)
	return block{first, max(first, min(first+n, now))}
}

// lockValue is what the lock contains at a node that has accepted b.
func lockValue(attempt string, b block) string {
	return attempt + ":" + b.first.String() + ":" + b.last.String()
}

func parseToken(s string) (fencelock.Token, error) {
	n, err := strconv.ParseUint(s, 10, 63)
	return min(fencelock.Token(n), maxToken), err
}

// lastTokens remembers the greatest token of each name that this process has proposed, or was told when woken. The next
// proposal begins above it. If it is forgotten, the next attempt may need another round trip.
type lastTokens struct {
	mu    sync.Mutex
	names map[string]lastToken // by key
}

type lastToken struct {
	token fencelock.Token

	// The tokens of a name can be ahead of the clocks, for example after MinToken. Then each block would be a single
	// token until the clocks have caught up, and locks could not be passed on. So such a name gets a clock of its own. It
	// starts with the first token that was ahead, and loses an eighth against the real clocks, so that they do catch up.
	start     fencelock.Token
	startedAt fencelock.Token // by the real clock
}

// clock returns up to where blocks may reach. now is the time by the real clock.
func (t lastToken) clock(now fencelock.Token) fencelock.Token {
	return max(now, t.start+(now-t.startedAt)*7/8)
}

const maxNames = 10_000

func (l *lastTokens) get(key string) fencelock.Token {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.names[key].token
}

// raise notes that a node has accepted t.
func (l *lastTokens) raise(key string, t, now fencelock.Token) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.raiseLocked(key, t, now)
}

func (l *lastTokens) raiseLocked(key string, t, now fencelock.Token) {
	last := l.names[key]
	if t <= last.token {
		return
	}
	if t > last.clock(now) {
		last.start, last.startedAt = t, now
	}
	last.token = t
	if l.names == nil || len(l.names) >= maxNames {
		l.names = make(map[string]lastToken)
	}
	l.names[key] = last
}

// firstProposal returns what an attempt proposes first: at most size tokens above minimum.
func (l *lastTokens) firstProposal(key string, minimum, now fencelock.Token, size int) block {
	l.mu.Lock()
	defer l.mu.Unlock()
	last := l.names[key]
	if last.token == 0 {
		size = 1 // the nodes may not know the name either, and then they accept only a single token
	}
	b := propose(max(last.token, minimum), last.clock(now), size)
	l.raiseLocked(key, b.last, now)
	return b
}

// nextProposal returns what an attempt proposes after the votes were outdated. It reports false if a majority accepts
// nothing above minimum.
func (l *lastTokens) nextProposal(key string, votes *ballot, minimum, now fencelock.Token, size int) (block, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	highest, ok := votes.highest(max(minimum, l.names[key].token))
	if !ok { // perhaps only because we were ahead of the nodes
		delete(l.names, key)
		if highest, ok = votes.highest(minimum); !ok {
			return block{}, false
		}
	}
	if votes.hasForgetful() {
		size = 1
	}
	b := propose(highest, l.names[key].clock(now), size)
	l.raiseLocked(key, b.last, now)
	return b, true
}
