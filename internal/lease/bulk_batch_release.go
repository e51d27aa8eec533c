package lease

import (
	"cmp"
	"context"
	"time"

	"github.com/fencelock/fencelock"
)

// minReleases is the size of the smallest batch of releases. A call with two names, such as a
// transfer, would gain too little, so it sends the same requests as two single locks.
const minReleases = 3

// releaseBatch is option.Bulk.Release for a Batcher. One goroutine repeats all releases whose result
// is unknown, so they never take more than one connection of a pool.
func (l *Locker) releaseBatch(ctx context.Context, locks []fencelock.Lock) (results []error, stalled bool) {
	n, done := l.room.forBatchRelease(len(locks))
	defer done()
	ks := l.beginReleases(locks[:n])
	if ks == nil {
		return []error{locks[0].Release(ctx)}, false
	}
	defer l.tasks.Done()
	results, began := make([]error, len(ks)), time.Now()
	unknown := l.sendReleases(ctx, ks, func(i int) {
		results[i] = locks[i].(*lock).err // if ks[i] is an heir, the loss that its holder knows
		l.continueOrForgetLocked(ks[i].lease.entry, false)
	})
	if len(unknown) > 0 {
		l.tasks.Go(func() { l.releaseBatchAgain(unknown) })
	}
	return results, time.Since(began) >= CallTimeout(ks[0].lease.request.TTL)
}

// beginReleases ends the leases of the first locks that Release would neither keep nor pass on, and
// begins a task. It returns nil if there is to be no batch.
func (l *Locker) beginReleases(locks []fencelock.Lock) (ks []*lock) {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	for _, next := range locks {
		k := next.(*lock)
		k = cmp.Or(k.heir, k)
		k.checkLossLocked(now)
		if k.state != lockHeld || now.Before(k.keepUntil) || k.lease.entry.firstLocked() != nil {
			break
		}
		ks = append(ks, k)
	}
	if len(ks) < minReleases {
		return nil
	}
	for _, k := range ks {
		k.releaseStart = now
		k.beginReleaseLocked()
	}
	l.tasks.Add(1)
	return ks
}

// sendReleases returns the locks whose result is not final. It sets the err of each lock as soon as
// the driver reports it, and then calls answeredLocked.
func (l *Locker) sendReleases(ctx context.Context, ks []*lock, answeredLocked func(i int)) (unknown []*lock) {
	rs, gs := make([]Request, len(ks)), make([]Grant, len(ks))
	for i, k := range ks {
		rs[i], gs[i] = k.lease.request, k.lease.grant
	}
	l.batcher.ReleaseAll(ctx, rs, gs, func(i int, err error) {
		l.mu.Lock()
		defer l.mu.Unlock()
		if k := ks[i]; !k.settleReleaseLocked(err) {
			k.err, unknown = wrap("release", k.name, unmark(err)), append(unknown, k)
		}
		answeredLocked(i)
	})
	return unknown
}

// releaseBatchAgain is releaseAgain for a batch.
func (l *Locker) releaseBatchAgain(ks []*lock) {
	_ = l.retry(ks[0].lease.request.TTL, func(ctx context.Context) error {
		if ks = l.sendReleases(ctx, ks, func(int) {}); len(ks) > 0 {
			return errNoAnswer
		}
		return nil
	})
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, k := range ks {
		k.endReleaseLocked(k.err, false)
	}
}
