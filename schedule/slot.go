package schedule

import (
	"context"
	"fmt"
	"time"

	"github.com/fencelock/fencelock/internal/backoff"
)

const (
	minPeriod = time.Second
	maxMargin = 10 * time.Second
)

// slot derives all limits of a run from two values on which the replicas agree. due is in UTC and
// has no monotonic reading, so that the wall clock counts.
type slot struct {
	due    time.Time
	period time.Duration
}

// slotAt returns the last slot that is due at t.
func slotAt(t time.Time, period time.Duration) slot {
	return slot{due: t.UTC().Truncate(period), period: period}
}

func (s slot) previous() slot { return slot{due: s.due.Add(-s.period), period: s.period} }

func (s slot) following() slot { return slot{due: s.due.Add(s.period), period: s.period} }

// margin is both how late a slot may be claimed, and how far the clocks may differ.
func (s slot) margin() time.Duration { return min(s.period/10, maxMargin) }

func (s slot) latestClaim() time.Time { return s.due.Add(s.margin()) }

// holdUntil is the latest claim of the replica with the slowest clock.
func (s slot) holdUntil() time.Time { return s.latestClaim().Add(s.margin()) }

// deadline is the next slot of the replica with the fastest clock.
func (s slot) deadline() time.Time { return s.following().due.Add(-s.margin()) }

// ttlRange returns the TTLs that fit. The server learns of MinHold only at the release, so the TTL
// must keep the claim of a dead replica beyond holdUntil. It must also free it before the next
// slot.
func (s slot) ttlRange() (shortest, longest time.Duration) { return 3 * s.margin(), s.period / 2 }

// await sleeps until the slot is due or ctx ends, in steps, because a timer ignores the wall clock.
func (s slot) await(ctx context.Context) {
	for time.Now().Before(s.due) && ctx.Err() == nil {
		_ = backoff.Sleep(ctx, min(time.Until(s.due), s.margin()/2))
	}
}

// explainOverrun adds the reason to the error of a job whose time is over.
func (s slot) explainOverrun(err error) error {
	if err == nil || time.Now().Before(s.deadline()) {
		return err
	}
	return fmt.Errorf("the job was cancelled %v before the next slot; "+
		"choose a longer period, or do less in each run: %w", s.margin(), err)
}

// checkTime returns an error if limit has passed. A ctx cannot tell that: when a paused process
// resumes, its goroutines may run before its timers.
func (s slot) checkTime(limit time.Time) error {
	if now := time.Now(); now.After(limit) {
		late := now.Sub(s.due).Round(time.Millisecond)
		return fmt.Errorf("this replica skips it, because it is %v late", late)
	}
	return nil
}
