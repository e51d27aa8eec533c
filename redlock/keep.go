package redlock

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/fencelock/fencelock/internal/lease"
)

// Keep implements lease.Keeper. Nobody else can get the lock while a majority keeps it.
//
// A node that does not confirm the call may have missed it, or may still get the attempt's
// proposal. It would then have the lock for the whole TTL. So the attempt is released there, but
// only once a majority keeps the lock: until then, that node may be needed to keep others out.
// From then on MinHold rests on that majority, as a grant does, and Close waits for the other
// nodes, as after Release.
func (d *driver) Keep(ctx context.Context, r lease.Request, g lease.Grant, left time.Duration) error {
	granted, timeout := g.State.(block), d.callTimeout(r.TTL)
	roundedUp := strconv.FormatInt(left.Milliseconds()+1, 10)
	call := keepScript.Call(d.keys(r.Key)[:2], lockValue(r.Attempt, granted), roundedUp)

	var t tally
	counted := make(chan struct{}) // closed when t no longer changes
	releaseIfKept := func(ctx context.Context, n *node) {
		if <-counted; t.ours >= d.quorum() {
			limited, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeout)
			defer cancel()
			_, _ = d.endAt(limited, n, r, granted.last, forRelease) // repeats a call that fails
		}
	}
	errs := askAll(ctx, d, timeout, func(ctx context.Context, n *node) (standing, error) {
		s, err := standingOf(n.run(ctx, call)[0])
		if s != ours {
			n.Go(func() { releaseIfKept(ctx, n) })
		}
		return s, err
	}, func(_ int, s standing, _ int) bool {
		t.add(s)
		return t.ours >= d.quorum() || t.loss(d.quorum()) != nil
	})
	close(counted)

	switch {
	case t.ours >= d.quorum():
		return nil
	case t.loss(d.quorum()) != nil:
		return d.Release(ctx, r, g) // finds out whether an earlier call has released the lock
	}
	return d.unconfirmed(ctx, errs)
}

// keptIfAnyKeeps returns what keep.lua makes of lock if one of the views shows that, and otherwise
// lock. While Keep has reached only some nodes, one grant has two owners, and each of them alone may
// lack a majority.
func keptIfAnyKeeps(lock string, views []view) string {
	attempt, b, ok := parseLock(lock)
	kept := lockValue(strings.Repeat("0", len(attempt)), b)
	if ok && slices.ContainsFunc(views, func(v view) bool { return v.lock == kept }) {
		return kept
	}
	return lock
}
