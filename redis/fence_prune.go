package redis

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/claim"
	"github.com/fencelock/fencelock/internal/option"
	"github.com/fencelock/fencelock/internal/redisnode"
)

// A Prunable Fence forgets names by three rules:
//
//  1. It marks each record that it uses. The field "used" is SECOND TOKEN DIGEST: the server's
//     clock, the admitted token, and a digest of the key of the floor that this Fence reads.
//  2. Prune deletes only marked records. In the same step, it raises the floor of the hash slot,
//     fencelock/pruned:{NUMBER}:floor:fencelock, to the record's token. A floor never expires.
//  3. A name without a mark admits only a token above its floor. A record alone is not enough,
//     because Migrate or another Fence may have created it again with a lower token.
//
// So the Fence refuses all that it would refuse if it kept every record, whatever the clock says. A
// TTL cannot do this, because it deletes a record without a trace.

const (
	prunableKey option.Of[bool] = "redis.Prunable"

	shortestAge = 10 * time.Minute // twice as long as a client may repeat a request
	pruneBatch  = 100              // records in one pipeline, for which other clients wait
)

// Prunable lets [Fence.Prune] delete the records of a [Fence]. Use it if you have a name for each
// order or session, and hold its lock briefly. It is for [NewFence] only. An ACL must allow all
// keys that begin with the prefix. Each call uses one more key, so even Admit can fail with TRYAGAIN
// while a cluster moves the name's hash slot.
//
// Former holders stay refused, even if the server's clock jumps: each hash slot remembers the
// greatest token that Prune has deleted there, and a new or pruned name admits only greater ones.
// A Fence without the option admits any token for a pruned name. So give the option to all Fences
// that share a name before the first Prune, and do not remove it later.
//
// # Tokens that are too old
//
// A token that is older than the age that you give to Prune can be refused although nobody has
// taken over, so that error does not match [fencelock.ErrStale]. A retry with the same token fails
// again. For the name of a leader, use a second Fence without the option. Do the same for a name
// that you lock with [fencelock.Shared], because a new reader can get the token of a much earlier
// reader. The two Fences can share a client and a prefix.
//
// A new token of any name under the prefix must be greater than every token that Prune has deleted.
// Those of etcd and ZooKeeper do not follow the clock, so each such cluster needs a fence with its
// own [fencelock.Prefix]. Do not use a token source that counts from 1 for each name. If a clock is
// set back by more than the age, new names are refused until the tokens catch up, or you
// [reset the fence].
//
// [reset the fence]: https://github.com/fencelock/fencelock/blob/main/docs/fencing.md#if-you-move-a-lock-to-another-server
func Prunable() fencelock.Option {
	return func(s *option.Set) { s.Put(prunableKey, true) }
}

// Prune deletes the records of names that nobody has used for age, and returns their number, even
// with an error. The number is too low if a reply is lost or ctx ends. Prune needs the option
// [Prunable], and never deletes your data.
//
// The age applies to all Prunable Fences with this prefix, and its minimum is 10 minutes. Choose it
// far above the time from the call of Acquire to the last use of the token, plus the clock skew
// between your machines.
//
// Prune may run at any time, and in several processes at once. But each call scans the whole
// database from its beginning, with a round trip for every 1,000 keys and every 100 records. So let
// one process call it, as in the example, and give it time to finish. It stops at its first error,
// so a cluster's dead master can keep it from reaching the other masters.
//
// # Records that stay
//
// Prune keeps a record unless a Prunable Fence has admitted its latest token. To get rid of any
// other record, take its lock once and call Admit.
//
// It keeps a record whose token is ahead of the server's clock, in microseconds. The tokens of a
// ZooKeeper ensemble are ahead after about a hundred elections, so their records then stay. Prune
// also skips a record that a cluster is moving.
//
// It finds no record whose key a hook of the client has changed. If a hook puts "acme:" before each
// key, call Prune on a client without that hook, with the prefix "acme:fencelock/". That does not
// work if the hook adds a hash tag.
func (f *Fence) Prune(ctx context.Context, age time.Duration) (int64, error) {
	deleted, err := f.prune(ctx, age)
	if err != nil {
		err = fmt.Errorf("fencelock: redis.Fence.Prune: %w", err)
	}
	return deleted, err
}

func (f *Fence) prune(ctx context.Context, age time.Duration) (total int64, _ error) {
	if !f.prunable {
		return 0, errors.New("this fence keeps all its records; give NewFence the option Prunable")
	}
	if age < shortestAge {
		return 0, fmt.Errorf("the age %v is too short: the minimum is %v", age, shortestAge)
	}
	for records, err := range f.node.ScanOwnHashes(ctx, f.prefix, fenceKey) {
		if err != nil {
			return total, err
		}
		for batch := range slices.Chunk(records, pruneBatch) {
			deleted, failure := f.deleteOld(ctx, batch, age)
			total += deleted
			if failure != nil {
				return total, failure
			}
		}
	}
	return total, nil
}

// deleteOld runs prune.lua for each record, in one pipeline. It returns the first error.
func (f *Fence) deleteOld(
	ctx context.Context, records []string, age time.Duration,
) (deleted int64, err error) {
	calls := make([]redisnode.Call, len(records))
	for i, record := range records {
		calls[i] = pruneScript.Call([]string{record, f.floorOf(record)}, millis(age))
	}
	for _, res := range f.node.RunAll(ctx, calls) {
		switch {
		case redisnode.IsMoving(res.Err): // The next Prune finds the record on its new node.
		case res.Err != nil:
			err = cmp.Or(err, res.Err)
		case res.Value == int64(1):
			deleted++
		case res.Value != int64(0):
			err = cmp.Or(err, res.Unexpected())
		}
	}
	return deleted, err
}

// floorOf returns the key of a record's floor. It has the form of a floor of the locks, so earlier
// releases reserve it, too.
func (f *Fence) floorOf(record string) string { return floorOf(f.prefix+"pruned:", record) }

// withFloors appends the keys that prunable.lua takes.
func (f *Fence) withFloors(keys []string, claims claim.List) []string {
	if f.prunable {
		for _, c := range claims {
			keys = append(keys, f.floorOf(redisnode.OwnKey(f.prefix, c.Name, fenceKey)))
		}
	}
	return keys
}
