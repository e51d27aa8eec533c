package schedule

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/option"
)

const (
	claimSuffix   = "/schedule"
	maxName       = option.MaxName - len(evenReceipt)
	claimAttempts = 4
)

// runner runs the slots of one job. It needs two locks, because a refusal of one lock would not say
// whether its holder runs this slot, or is left over from an earlier one.
type runner struct {
	locker   fencelock.Locker
	settings settings
	name     string
	job      Job
}

// newRunner checks the arguments for slots with the period of s.
func newRunner(
	ctx context.Context, l fencelock.Locker, name string, s slot, job Job,
) (*runner, error) {
	switch {
	case l == nil:
		return nil, errors.New("the Locker is nil")
	case job == nil:
		return nil, errors.New("the job is nil")
	case s.period < minPeriod:
		return nil, fmt.Errorf("the period is %v, but must be at least %v", s.period, minPeriod)
	case name == "":
		return nil, errors.New("the name is empty")
	case len(name) > maxName:
		return nil, fmt.Errorf("the name %.20q… has %d bytes, at most %d are allowed",
			name, len(name), maxName)
	}
	found, err := probe(ctx, l, name)
	if err != nil {
		return nil, err
	}
	if err = found.check(s); err != nil {
		return nil, err
	}
	return &runner{locker: l, settings: found, name: strings.Clone(name), job: job}, nil
}

// claim reports whether this replica has won s. It releases the claim before the job begins, so
// that the server knows its MinHold, and no crash during the job can shorten or prolong it.
func (r *runner) claim(ctx context.Context, s slot) (won bool, err error) {
	lock, err := r.acquireClaim(ctx, s)
	if errors.Is(err, fencelock.ErrHeld) {
		return false, r.settings.check(s) // the server has chosen its TTL by now
	}
	if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil { // the margin is over
		return false, fmt.Errorf("%w; the claim got no answer within the margin (see "+
			"https://github.com/fencelock/fencelock/blob/main/docs/README.md#a-claim-gets-no-answer)", err)
	}
	if err != nil {
		return false, err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), s.margin())
	defer cancel()
	// After a slow grant, another replica may have run the slot, and our MinHold could cover the
	// next.
	if err = errors.Join(s.checkTime(s.latestClaim()), r.settings.check(s)); err != nil {
		_ = lock.Release(option.CancelMinHold(ctx)) // if this fails, the claim expires
		return false, err
	}
	// If the release gets no answer, the TTL keeps the claim for long enough.
	if err = lock.Release(ctx); errors.Is(err, fencelock.ErrLost) {
		return false, err
	}
	return true, nil
}

// acquireClaim tries again after a refusal that knows of no holder. All replicas ask at the same
// moment, so on Redlock they can split the vote, and all be refused.
//
// After a failure, it tries until the margin is over. A refusal then proves nothing, because the
// failed attempt may have got the claim.
func (r *runner) acquireClaim(ctx context.Context, s slot) (fencelock.Lock, error) {
	ctx, cancel := context.WithDeadline(ctx, s.latestClaim())
	defer cancel()
	var failure error
	for attempt := 1; ; attempt++ {
		hold := time.Until(s.holdUntil())
		if err := s.checkTime(s.latestClaim()); err != nil {
			return nil, cmp.Or(failure, err)
		}
		lock, err := r.locker.Acquire(ctx, r.name+claimSuffix,
			r.settings.options(s, fencelock.Wait(0), fencelock.MinHold(hold))...)
		switch {
		case retryable(err):
			failure = cmp.Or(failure, err)
		case !errors.Is(err, fencelock.ErrHeld):
			return lock, err
		case failure == nil && (!maySplit(err) || attempt == claimAttempts):
			return nil, err
		}
		if s.pause(ctx) != nil {
			return nil, cmp.Or(failure, err)
		}
	}
}

// maySplit reports whether a refusal knows of no holder, as after a split vote.
func maySplit(refusal error) bool {
	held, ok := errors.AsType[*fencelock.HeldError](refusal)
	return ok && held.Holder == "" && held.For == 0
}

// work runs the job for a slot that this replica has claimed. No other replica will, so it tries
// again if it cannot reach the server, for as long as it would wait for the lock.
func (r *runner) work(ctx context.Context, s slot) error {
	ctx, cancel := context.WithDeadline(ctx, s.deadline())
	defer cancel()
	// The previous job has ended by due. If its replica has died, its lock stays for one more TTL,
	// and a server may be late in freeing it.
	expired := s.due.Add(r.settings.ttl(s) + 2*s.margin())
	granted := false
	job := func(ctx context.Context, token fencelock.Token) error {
		granted = true // from here on, ErrHeld comes from a lock inside the job
		if err := s.checkTime(s.deadline()); err != nil {
			return err
		}
		return s.explainOverrun(r.job(ctx, s.due, token))
	}
	var failure error // the first one, which may explain the last
	for {
		wait := max(time.Until(expired).Truncate(time.Millisecond), 0)
		opts := r.settings.options(s, fencelock.Wait(wait))
		err := fencelock.WithLock(ctx, r.locker, r.name, job, opts...)
		switch {
		case granted:
			return err
		case errors.Is(err, fencelock.ErrHeld):
			// The result must not match ErrHeld, which callers take for "another replica runs it".
			held := errors.New("no replica runs it, because its lock stayed held: " + err.Error())
			return errors.Join(held, failure, ctx.Err())
		case !retryable(err) || wait == 0 || s.pause(ctx) != nil:
			return errors.Join(err, failure)
		}
		failure = cmp.Or(failure, err)
	}
}

func (r *runner) describe(s slot, err error) error {
	due := s.due.Format(time.RFC3339Nano)
	return fmt.Errorf("fencelock: schedule %.80q, slot %s: %w", r.name, due, err)
}
