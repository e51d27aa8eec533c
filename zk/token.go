package zk

import (
	"fmt"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/checkup"
	"github.com/fencelock/fencelock/internal/lease"
)

const (
	tokenBits = lease.TokenBits       // a grant has up to 4096 tokens
	maxZxid   = 1<<(63-tokenBits) - 1 // the last one of epoch 2^19
)

// tokenOf returns the first token of a node that was created by the transaction zxid. The leader numbers all transactions,
// and a new leader goes on with higher numbers.
func tokenOf(zxid int64) (fencelock.Token, error) {
	if zxid <= 0 || zxid > maxZxid {
		return 0, fmt.Errorf("zk: the transaction id %#x is too large for a fencing token: the ensemble has elected a leader more than 500000 times", zxid)
	}
	return fencelock.Token(zxid << tokenBits), nil
}

// tokensOf returns the tokens of a grant: n tokens greater than min, or fewer.
func tokensOf(zxid int64, min fencelock.Token, n int) (first, last fencelock.Token, err error) {
	first, err = tokenOf(zxid)
	if err != nil {
		return 0, 0, err
	}
	last = first + 1<<tokenBits - 1
	if last <= min {
		return 0, 0, fmt.Errorf("%w: a token above %d is needed, but the ensemble is at %d%s",
			fencelock.ErrRegressed, min, last, checkup.See("docs/README.md#tokens-are-too-low"))
	}
	first = max(first, min+1)
	if n > 0 && last-first >= fencelock.Token(n) {
		last = first + fencelock.Token(n) - 1
	}
	return first, last, nil
}
