package redlock

import (
	"math"
	"strconv"
	"time"
)

// A node that restarts without an append-only file forgets its locks, and their holders may not
// notice that for a TTL. So a majority that depends on such a node is doubtful: it waits for the
// other nodes, and yields if one of them reports a holder. DESIGN.md says what that does not cover.

const (
	// uptimeError is by how much an uptime can be off, because Redis subtracts whole seconds.
	uptimeError = time.Second

	// unknownUptime stands for a node that refuses INFO. It is never taken for restarted.
	unknownUptime = time.Duration(math.MaxInt64)
)

// parseUptime reads the seconds that a vote tells. They are negative if the node's clock has been
// set back since its start.
func parseUptime(seconds string) time.Duration {
	n, err := strconv.ParseInt(seconds, 10, 32)
	if err != nil {
		return unknownUptime
	}
	return time.Duration(max(n, 0)) * time.Second
}

// isDoubtful reports whether the accepting nodes are no majority without those that have restarted
// within the TTL.
//
// A node counts as restarted only if another accepting node is older. Otherwise each contended lock
// of a new deployment would need the votes of all nodes for the first TTL.
func (b *ballot) isDoubtful() bool {
	var oldest time.Duration
	for _, v := range b.votes {
		oldest = max(oldest, v.uptime)
	}
	trusted := count(b.votes, func(v vote) bool {
		hasRestarted := v.uptime-uptimeError < b.ttl && v.uptime < oldest-2*uptimeError
		return v.verdict == accepted && !hasRestarted
	})
	return trusted < b.quorum()
}
