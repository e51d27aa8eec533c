package etcd

import (
	"fmt"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/checkup"
	"github.com/fencelock/fencelock/internal/lease"
)

// Each key gives 4096 tokens. The first one is the revision in which the key was created, times 4096. Among the keys of one
// lock, the revisions are in the order of the grants. The revision in the header of a reply does not have this property,
// because it belongs to the whole store: a later grant can be read at the same revision.
const tokenBits = lease.TokenBits

// firstToken returns the first token that a revision gives.
func firstToken(revision int64) (fencelock.Token, error) {
	if revision >= 1<<(63-tokenBits) {
		return 0, fmt.Errorf("%w: the revision %d of the cluster is too great for a token; a restore with --bump-revision may have raised it too far", fencelock.ErrRegressed, revision)
	}
	return fencelock.Token(revision << tokenBits), nil
}

// tokensOf returns the tokens of a grant.
func tokensOf(revision int64, r lease.Request) (first, last fencelock.Token, err error) {
	if first, err = firstToken(revision); err != nil {
		return 0, 0, err
	}
	last = first | (1<<tokenBits - 1)
	if r.Min >= last {
		return 0, 0, fmt.Errorf("%w: a token above %d needs revision %d, but the cluster is at %d%s",
			fencelock.ErrRegressed, r.Min, r.Min>>tokenBits+1, revision,
			checkup.See("docs/README.md#tokens-are-too-low"))
	}
	first = max(first, r.Min+1)
	return first, min(last, first+fencelock.Token(max(1, r.Tokens))-1), nil
}
