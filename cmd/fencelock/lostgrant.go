//go:build unix

package main

import (
	"context"
	"errors"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/backoff"
	"github.com/fencelock/fencelock/internal/lease"
)

// maxRecheck outlasts one unanswered request of a clean-up, with the default TTL.
const maxRecheck = 10 * time.Second

// maxTry limits one attempt of --try, and is just above the default TTL. Otherwise, with a longer
// TTL, one lost reply would use up --wait, while its grant makes all other machines skip the job.
const maxTry = 35 * time.Second

// An attempt asks for the lock once.
type attempt func(context.Context) (fencelock.Lock, error)

// lock repeats try while the server cannot be reached.
//
// A failed attempt may have been granted, and a retry can overtake the clean-up of that grant. If
// we believed its refusal, nobody would run the job. So we recheck it for a short time.
func (r *retrier) lock(ctx context.Context, try attempt, minHold time.Duration) (fencelock.Lock, error) {
	lock, err := try(ctx)
	for r.shouldRetry(ctx, &err) {
		if lock, err = try(ctx); mayBeOurGrant(err) {
			return recheck(ctx, try, err, r.recheckLimit(minHold))
		}
	}
	return lock, err
}

// mayBeOurGrant reports whether err is a refusal that names this process, or nobody. Some servers
// learn the holder only after the grant.
func mayBeOurGrant(err error) bool {
	held, ok := errors.AsType[*fencelock.HeldError](err)
	return ok && (held.Holder == "" || held.Holder == lease.ThisProcess())
}

// recheckLimit must not outlast the --min-hold of a true holder, or the job would run twice. That
// holder may have had the lock since we began. The other half of minHold is left for clock skew.
func (r *retrier) recheckLimit(minHold time.Duration) time.Duration {
	limit := min(maxRecheck, time.Until(r.until))
	if minHold > 0 {
		return min(limit, minHold/2-time.Since(r.began))
	}
	return limit
}

// recheck repeats try until it gets the lock, the server names another holder, or limit has passed.
// Its error is always a refusal: a second outage does not disprove the last answer of the server.
func recheck(ctx context.Context, try attempt, refused error, limit time.Duration) (fencelock.Lock, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for mayBeOurGrant(refused) && backoff.Sleep(ctx, retryPause) == nil {
		lock, err := try(ctx)
		if err == nil {
			return lock, nil
		}
		if errors.Is(err, fencelock.ErrHeld) {
			refused = err
		}
	}
	return nil, refused
}
