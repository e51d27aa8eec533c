package redis

import (
	"context"
	"strings"
	"time"

	"github.com/fencelock/fencelock/internal/backoff"
	"github.com/fencelock/fencelock/internal/lease"
)

// An attempt waits in the server's queue in one of two ways. Normally it listens: release.lua grants it the lock and
// sends it the tokens in a message. release.lua grants only to a process whose subscription it can see, because one that
// has crashed would block the lock for a TTL.
//
// On all cluster nodes but the one we subscribe to, behind some proxies, and where subscriptions are forbidden, nobody can
// listen. Then release.lua reserves the lock for a second, and the attempt takes it when it next asks. If a message arrives
// all the same, the attempt asks at once.
//
// An attempt that wants to share a lock listens, too, but release.lua reserves the lock for it. When it asks, share.lua lets in
// all others behind it that want to share. If nobody can listen, it asks again and again and has no place in the queue.
//
// Until the subscription is ready, an attempt polls, without a place in the queue. Subscribing can take longer than the whole wait.
const (
	listen        = "listen"
	listenToShare = "share"
	reserve       = "reserve"
	noQueue       = ""
)

const (
	listenerPause = time.Second            // until a listener asks again, in case it has the lock but the message was lost
	shortestPause = 5 * time.Millisecond   // until the first in the queue asks again, if it does not listen; then twice as long each time
	longestPause  = 100 * time.Millisecond // well below the time for which release.lua reserves the lock
)

// Queue implements lease.Queuer.
func (d *driver) Queue(ctx context.Context, r lease.Request) (_ lease.Grant, err error) {
	messages := d.inbox.add(r.Attempt)
	var (
		mode         string
		unseenNumber int    // the number of a subscription that the server does not see
		queuedAs     string // the mode of our latest entry in the server's queue
		mayComeBack  bool   // after its end, because of a copy of a call or a second entry in the queue; see answer.repeated
		place        = -1
		pauses       backoff.Backoff
	)
	defer func() {
		d.inbox.remove(r.Attempt)
		if err != nil && queuedAs != "" && !lease.IsDefinite(err) {
			d.inbox.addFailed(r.Attempt, func() { d.undoInBackground(r) })
		}
	}()
	for {
		possible, number := d.inbox.mode(unseenNumber)
		if mode != listen { // a listener stays one as long as the server sees its subscription
			mode = possible
		}
		if r.Shared && mode == reserve {
			mode = noQueue
		}
		a, err := d.ask(ctx, r, mode)
		mayComeBack = mayComeBack || a.repeated
		switch {
		case err != nil && (queuedAs != "" || mayComeBack) && lease.IsDefinite(err):
			return lease.Grant{}, lease.NeedsUndo(err) // an earlier call may have queued us
		case err != nil:
			return lease.Grant{}, err
		case a.kind == "granted":
			a.grant.State = mayComeBack || queuedAs != "" && queuedAs != mode // our entry may still be in the queue
			return a.grant, nil
		case a.kind == "held" && mode != noQueue: // by a client that uses SET NX and knows no queue, so the engine polls
			a.repeated = mayComeBack
			return lease.Grant{}, d.refusal(r, a)
		}
		r.HeldBy(a.value.holder)
		r.Refused(a.left)
		switch a.kind {
		case "unheard":
			// After a planned failover, the subscription may still be on the old primary. Then a new one helps.
			if unseenNumber == 0 {
				unseenNumber = number
			} else {
				d.inbox.stopListening(number)
			}
			mode = noQueue
			continue
		case "queued":
			mayComeBack = mayComeBack || queuedAs != "" && queuedAs != mode // it is in the queue twice now, once for each mode
			queuedAs = mode
			if mode != reserve {
				unseenNumber = 0
			}
		}

		if a.place != place {
			place, pauses = a.place, backoff.Backoff{Min: shortestPause * time.Duration(a.place+1), Max: longestPause}
		}
		wait := pauses.Next()
		if mode == listen {
			wait = min(listenerPause, r.TTL/3)
		}
		if 0 < a.left && a.left < wait {
			wait = a.left + time.Millisecond // then the lock expires unless its holder renews it
		}
		select {
		case m := <-messages:
			// If the message is older than the last reply, its grant has expired since. If it is so late that much of
			// the TTL is over, or if replicas have to confirm the grant, we ask the server again.
			first, last, _ := strings.Cut(m, " ")
			g := lease.Grant{First: token(first), Last: token(last), Since: a.sentAt, TTL: r.TTL.Truncate(time.Millisecond), State: mayComeBack, HolderMissing: true}
			if a.kind == "queued" && g.First > a.value.last && g.Last >= g.First && time.Since(g.Since) < r.TTL/2 && d.replicas.n == 0 {
				return g, nil
			}
		case <-time.After(wait):
		case <-ctx.Done():
			return lease.Grant{}, ctx.Err()
		}
	}
}
