package mem

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
)

// combinationMutants have faults that show only if two things come together, such as an option and
// an expiry.
var combinationMutants = []mutant{
	{"MinHold is ignored if somebody waits", "MinHoldOutlastsTTLAndWaiters", func(m *mutantDriver, d *driver) {
		m.keep = func(ctx context.Context, r lease.Request, g lease.Grant, left time.Duration) error {
			if status, _ := d.Status(ctx, r.Key); status.Waiters > 0 {
				left = 0
			}
			return d.Keep(ctx, r, g, left)
		}
	}},
	{"MinHold is cut to the TTL", "MinHoldOutlastsTTLAndWaiters", func(m *mutantDriver, d *driver) {
		m.keep = func(ctx context.Context, r lease.Request, g lease.Grant, left time.Duration) error {
			return d.Keep(ctx, r, g, min(left, r.TTL))
		}
	}},
	{"MinHold lets shared locks in", "MinHoldKeepsSharedLocksOut", func(m *mutantDriver, d *driver) {
		m.keep = func(ctx context.Context, r lease.Request, g lease.Grant, left time.Duration) error {
			defer d.changeRecord(r.Key, func(rec *record, _ time.Time) { rec.shared = true })
			return d.Keep(ctx, r, g, left)
		}
	}},
	{"a late release of a shared lock frees the next one", "LateReleaseWithShared", func(m *mutantDriver, d *driver) {
		m.release = d.releaseThatFrees(func(r lease.Request, _ *record) bool { return r.Shared })
	}},
	{"a late release frees a shared lock", "LateReleaseWithShared", func(m *mutantDriver, d *driver) {
		m.release = d.releaseThatFrees(func(_ lease.Request, rec *record) bool { return rec.shared })
	}},
	{"a late release frees a lock that MinHold keeps", "LateReleaseWithMinHold", func(m *mutantDriver, d *driver) {
		m.release = d.releaseThatFrees(func(_ lease.Request, rec *record) bool { return rec.holderLocked(nobody) != nil })
	}},
	{"a late release with MinHold ends the next lock", "LateReleaseWithMinHold", func(m *mutantDriver, d *driver) {
		m.keep = func(ctx context.Context, r lease.Request, _ lease.Grant, left time.Duration) error {
			return runOnServer(ctx, d, func(now time.Time) {
				d.server.recordLocked(r.Key, now).holders = []holder{{nobody, "", now.Add(left)}}
			})
		}
	}},
	{"a repeated release frees the next lock", "RepeatedReleaseKeepsNextHolder", func(m *mutantDriver, d *driver) {
		m.release = d.releaseThatFrees(func(r lease.Request, rec *record) bool {
			ended := rec.tombstoneLocked(r.Attempt)
			return ended != nil && ended.released
		})
	}},
	{"a shared lock expires at half its TTL", "SharedLossReportedInTime", func(m *mutantDriver, d *driver) {
		m.limitTTL(d, func(r lease.Request) time.Duration {
			if r.Shared {
				return r.TTL / 2
			}
			return r.TTL
		})
	}},
	{"the server cuts every TTL to 5 s", "LongTTLIsHonoured", func(m *mutantDriver, d *driver) {
		m.limitTTL(d, func(r lease.Request) time.Duration { return min(r.TTL, 5*time.Second) })
	}},
	{"the token repeats after a shared lock has expired", "LateReleaseWithShared SharedLossReportedInTime", func(m *mutantDriver, d *driver) {
		repeat := func(acquire acquireMethod) acquireMethod {
			return func(ctx context.Context, r lease.Request) (lease.Grant, error) {
				var shared fencelock.Token
				d.changeRecord(r.Key, func(rec *record, _ time.Time) {
					if rec.shared && len(rec.tombstones) == 0 {
						shared = rec.first
					}
				})
				g, err := acquire(ctx, r)
				if err == nil && shared != 0 {
					g.First, g.Last = shared, shared
				}
				return g, err
			}
		}
		m.try, m.queue = repeat(d.Try), repeat(d.Queue)
	}},
	{"two waiters get the lock after an expiry", "WaitersTakeTurnsAfterExpiry", func(m *mutantDriver, d *driver) {
		m.queue = d.queueThatAdmitsNext(func(_ lease.Request, rec *record) bool { return len(rec.tombstones) == 0 })
	}},
	{"the queue admits a writer beside the reader before it", "ExclusiveWaiterWaitsForSharedOne", func(m *mutantDriver, d *driver) {
		m.queue = d.queueThatAdmitsNext(func(r lease.Request, _ *record) bool { return r.Shared })
	}},
	{"when a dead waiter expires, the next one gets the held lock", "LockOutlastsDeadWaiter", func(m *mutantDriver, d *driver) {
		m.queue = func(ctx context.Context, r lease.Request) (lease.Grant, error) {
			g, err := d.Queue(ctx, r)
			if errors.Is(err, errDisconnected) {
				time.AfterFunc(r.TTL, func() { d.changeRecord(r.Key, d.admitNextLocked) })
			}
			return g, err
		}
	}},
	{"a waiter that leaves ends MinHold", "MinHoldOutlastsCancelledWaiter", func(m *mutantDriver, d *driver) {
		m.undo = func(ctx context.Context, r lease.Request) error {
			return runOnServer(ctx, d, func(now time.Time) {
				rec := d.server.recordLocked(r.Key, now)
				waited := rec.findWaiterLocked(r.Attempt) >= 0
				_ = d.server.endAttemptLocked(r, 0, now)
				if waited && rec.holderLocked(nobody) != nil {
					rec.holders = nil
					d.server.updateLocked(rec, now)
				}
			})
		}
	}},
	{"a reader's renewal shortens the TTL of other readers", "SharedRenewalKeepsLongerTTLs", func(m *mutantDriver, d *driver) {
		m.beforeRenewal(d, func(r lease.Request, rec *record, now time.Time) {
			for i, h := range rec.holders {
				if rec.holderLocked(r.Attempt) != nil && h.expires.Sub(now) > r.TTL {
					rec.holders[i].expires = now.Add(r.TTL)
				}
			}
		})
	}},
	{"a reader's renewal brings a broken lock back", "SharedRenewalDoesNotUndoBreak", func(m *mutantDriver, d *driver) {
		m.beforeRenewal(d, func(r lease.Request, rec *record, now time.Time) {
			if r.Shared && len(rec.holders) == 0 {
				rec.holders = []holder{{r.Attempt, r.Holder, now.Add(r.TTL)}}
			}
		})
	}},
	{"a batch renews only its first 100 locks", "ManyLocksAreRenewed", func(m *mutantDriver, d *driver) {
		m.renew = func(ctx context.Context, rs []lease.Request, gs []lease.Grant, errs []error) {
			n := min(len(rs), 100)
			d.Renew(ctx, rs[:n], gs[:n], errs[:n])
			for i := n; i < len(rs); i++ {
				gs[i].Since, errs[i] = gs[0].Since, errs[0]
			}
		}
	}},
	{"a goroutine leaks for each shared lock", "SharedLocksLeaveNoGoroutines", func(m *mutantDriver, d *driver) {
		m.release = func(ctx context.Context, r lease.Request, g lease.Grant) error {
			if r.Shared {
				go func() { <-d.link.disconnected }()
			}
			return d.Release(ctx, r, g)
		}
	}},
}

type (
	acquireMethod = func(context.Context, lease.Request) (lease.Grant, error)
	releaseMethod = func(context.Context, lease.Request, lease.Grant) error

	// faultCondition says whether a fault shows for a request.
	faultCondition = func(lease.Request, *record) bool
)

// changeRecord changes the server's record at once, without a request.
func (d *driver) changeRecord(key string, change func(rec *record, now time.Time)) {
	d.server.mu.Lock()
	defer d.server.unlock()
	now := d.server.nowLocked()
	change(d.server.recordLocked(key, now), now)
}

// releaseThatFrees returns a Release that may free the lock of another attempt.
func (d *driver) releaseThatFrees(when faultCondition) releaseMethod {
	return func(ctx context.Context, r lease.Request, _ lease.Grant) error {
		_, err := roundTrip(ctx, d, func(now time.Time) (struct{}, error) {
			if rec := d.server.recordLocked(r.Key, now); rec.holderLocked(r.Attempt) == nil && when(r, rec) {
				rec.holders = nil
			}
			return struct{}{}, d.server.endAttemptLocked(r, 0, now)
		})
		return err
	}
}

// queueThatAdmitsNext returns a Queue whose grant may go to the next waiter, too.
func (d *driver) queueThatAdmitsNext(when faultCondition) acquireMethod {
	return func(ctx context.Context, r lease.Request) (lease.Grant, error) {
		g, err := d.Queue(ctx, r)
		d.changeRecord(r.Key, func(rec *record, now time.Time) {
			if err == nil && when(r, rec) {
				d.admitNextLocked(rec, now)
			}
		})
		return g, err
	}
}

// admitNextLocked grants the lock to the first waiter, even if it is held.
func (d *driver) admitNextLocked(rec *record, now time.Time) {
	if len(rec.queue) == 0 {
		return
	}
	next := rec.queue[0]
	rec.queue = rec.queue[1:]
	grant, refusal := rec.grantLocked(next.Request, now)
	grant.Since = next.sent
	d.server.replyLocked(func() { next.reply(grant, refusal) })
}

// beforeRenewal makes the server change the record of each lock that it is about to renew.
func (m *mutantDriver) beforeRenewal(d *driver, change func(lease.Request, *record, time.Time)) {
	m.renew = func(ctx context.Context, rs []lease.Request, gs []lease.Grant, errs []error) {
		_ = runOnServer(ctx, d, func(now time.Time) {
			for _, r := range rs {
				change(r, d.server.recordLocked(r.Key, now), now)
			}
		})
		d.Renew(ctx, rs, gs, errs)
	}
}

// limitTTL makes the server keep locks only for the time that kept returns. The replies do not tell.
func (m *mutantDriver) limitTTL(d *driver, kept func(lease.Request) time.Duration) {
	limit := func(acquire acquireMethod) acquireMethod {
		return func(ctx context.Context, r lease.Request) (lease.Grant, error) {
			limited := r
			limited.TTL = kept(r)
			g, err := acquire(ctx, limited)
			g.TTL = r.TTL
			return g, err
		}
	}
	m.try, m.queue = limit(d.Try), limit(d.Queue)
	m.renew = func(ctx context.Context, rs []lease.Request, gs []lease.Grant, errs []error) {
		limited := slices.Clone(rs)
		for i, r := range rs {
			limited[i].TTL = kept(r)
		}
		d.Renew(ctx, limited, gs, errs)
		for i, r := range rs {
			gs[i].TTL = r.TTL
		}
	}
}
