package redis

import (
	"context"
	"errors"
	"strconv"
	"time"

	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/redisnode"
)

// The shares of a lock are in a sorted set. Each consists of an attempt and its holder's text, and its score is when it
// expires. All scripts for exclusive locks take a shared lock for one that an attempt called "shared" has.

// CanShare implements lease.Sharer.
func (d *driver) CanShare() error {
	if d.node.Cluster() {
		return errors.New("redis: on a cluster, locks cannot be shared, because a waiter that has died would block all new shared locks")
	}
	return nil
}

// share tries to get a share of a lock. With the mode listen, the attempt waits in the queue.
func (d *driver) share(ctx context.Context, r lease.Request, mode waitMode) (answer, error) {
	var queued answer
	if mode == listen {
		// First get a place in the queue. Otherwise the lock could become free before we have it, and nobody would tell us.
		// If the lock is free, the attempt now has all of it, and share.lua lets others in.
		var err error
		if queued, err = d.acquire(ctx, r, listenToShare); err != nil {
			return answer{rejected: queued.rejected}, err
		}
	}
	keys := []string{r.Key, d.ownKey(r.Key, stateKey), d.ownKey(r.Key, queueKey), d.ownKey(r.Key, sharesKey), d.cancelledKey(r), floorOf(d.prefix, r.Key)}
	a, err := d.grantOf(ctx, r, d.run(ctx, shareScript.Call(keys, shareOf(r), millis(r.TTL), r.Min.String(), d.retention)))
	a.grant.HolderMissing = false
	a.mayHaveDuplicate = a.mayHaveDuplicate || queued.mayHaveDuplicate
	a.rejected = a.rejected && queued.kind == ""
	switch {
	case err != nil && queued.kind != "" && lease.IsDefinite(err):
		return answer{}, lease.NeedsUndo(err) // the first call has left something
	case err == nil && a.kind == replyHeld && queued.kind != "" && queued.kind != replyGranted:
		queued.mayHaveDuplicate = a.mayHaveDuplicate
		return queued, nil
	}
	return a, err
}

// releaseShare ends a share and, if it was the last one, passes the lock on.
func (d *driver) releaseShare(ctx context.Context, r lease.Request, mayHaveDuplicate bool) error {
	// The engine repeats the call for one TTL if it gets no reply. In ms, because a Duration could overflow.
	remember := r.TTL.Milliseconds() + (10 * time.Second).Milliseconds()
	if mayHaveDuplicate {
		remember = max(remember, (5 * time.Minute).Milliseconds())
	}
	keys := []string{r.Key, d.ownKey(r.Key, stateKey), d.ownKey(r.Key, queueKey), d.ownKey(r.Key, sharesKey), d.cancelledKey(r)}
	call := releaseShareScript.Call(keys, shareOf(r), strconv.FormatInt(remember, 10))
	if mayHaveDuplicate {
		call = call.AsCleanUp()
	}
	res := d.node.Run(ctx, call)
	if words, err := res.Words(1); err == nil && words[0] == replyLast {
		// The share is released, whatever has become of the lock since.
		res = d.node.Run(ctx, releaseScript.Call(d.keys(r.Key), owner(r.Attempt, 0), d.retention))
		return final(res, res.Err)
	}
	return final(res, leaseError(res, replyReleased))
}

func (d *driver) renewShareCall(r lease.Request) redisnode.Call {
	return renewShareScript.Call([]string{r.Key, d.ownKey(r.Key, sharesKey)}, shareOf(r), millis(r.TTL))
}

func shareOf(r lease.Request) string { return r.Attempt + " " + r.Holder }
