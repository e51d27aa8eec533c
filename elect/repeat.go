package elect

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/backoff"
	"github.com/fencelock/fencelock/internal/option"
)

const (
	// hangGrace is how long a step may outlast its timeout before Repeat reports it.
	hangGrace = 10 * time.Second

	// repeatWait is how long one attempt of Repeat waits for the lock. Acquire repeats unanswered
	// requests until its wait is over, so only then can we report a silent server.
	repeatWait = time.Minute
)

// Timing sets the pace of [Election.Repeat]. Both fields need a unit, so a value below a
// microsecond is refused.
type Timing struct {
	// Interval is the time from the start of one step to the start of the next. A longer step
	// delays the next one. A retry waits until the next step is due, and up to 5 s more. So prefer
	// a short interval, and let the step check whether work is due.
	Interval time.Duration

	// Timeout is how long the ctx of a step lasts at most. A step that loops over a backlog should
	// return nil well before then, and leave the rest to the next one.
	Timeout time.Duration
}

// Repeat takes part in the election until ctx ends, and then returns nil. While this process leads,
// it calls step at once, and then once in each interval. The ctx of a step ends at its timeout,
// when the leadership is lost, when the ctx of Repeat ends, and when step returns.
//
//	timing := elect.Timing{Interval: time.Second, Timeout: time.Minute}
//	err := elect.New(locker, "dispatcher").Repeat(ctx, timing, dispatch)
//
// Each new leader starts with a step, so an interval of 24 hours does not mean once a day. Let each
// step find its work in your data, as the catch-up example does. Send the token with every read and
// write; see [fencelock.Fence]. All steps of one term get the same token, so do not use a strict
// fence. If you keep state between steps, drop it when the token changes, because another process
// may have led meanwhile.
//
// If step returns an error, Repeat logs it with [slog.Default], steps down when the next step is
// due, and rejoins the election. So a healthy process can take over, and its greater token fences
// off a late write of the failed step. To keep the lead after a harmless error, return nil. Always
// return a fence's [fencelock.ErrStale] for the token. Repeat then steps down at once, and the next
// step can follow within seconds, whatever the interval is.
//
// If an attempt to get the lock fails, even for a wrong password, Repeat logs that and keeps
// trying. It gives up only if an argument is invalid, or if the Locker returns
// [fencelock.ErrClosed] or [fencelock.ErrRegressed]. It then logs that error, and returns it.
//
// A follower can take 5 s to notice that the lock is free. Pass a ctx that lasts until shutdown,
// and not that of a framework's start hook; see [Election.Run].
func (e *Election) Repeat(
	ctx context.Context, timing Timing, step func(ctx context.Context, token fencelock.Token) error,
) error {
	r := repeater{Election: e, Timing: timing, step: step}
	// The pause grows with each failure, so that even a follower that polls gets its turn.
	r.pauses = backoff.Backoff{Min: max(r.Interval, minPause), Max: maxPause, Jitter: backoff.Half}
	err := r.campaign(ctx)
	if err != nil { // a go statement would drop it
		r.log(ctx, slog.LevelError, "this process has left an election", err)
	}
	return err
}

// repeater is one call of Repeat.
type repeater struct {
	*Election
	Timing
	step func(context.Context, fencelock.Token) error

	pauses   backoff.Backoff
	minToken fencelock.Token // what the fence demanded when it last refused us
}

// campaign leads whenever it gets the lock, until ctx ends or no attempt can succeed anymore.
func (r *repeater) campaign(ctx context.Context) error {
	if min(r.Interval, r.Timeout) < time.Microsecond {
		return fmt.Errorf("fencelock: elect: Interval (%v) and Timeout (%v) must be positive and "+
			"have a unit, as in 60*time.Second", r.Interval, r.Timeout)
	}
	if err := r.enter(r.step); err != nil {
		return err
	}
	defer r.running.Store(false)
	for {
		led := false
		lead := func(ctx context.Context, token fencelock.Token) error {
			led = true
			return r.lead(ctx, token)
		}
		opts := r.options(r.wait(), r.minToken)
		err := fencelock.WithLock(ctx, recorder{r.Election}, r.name, lead, opts...)
		lost, isLost := errors.AsType[*fencelock.LostError](err)
		switch {
		case ctx.Err() != nil:
			return nil // a shutdown is no failure
		case led && isLost:
			r.log(ctx, slog.LevelError, "this process has lost a leadership", lost)
		case led: // it has stepped down
		case errors.Is(err, fencelock.ErrHeld):
			r.pauses.Reset() // another process has had its turn
		case option.IsInvalid(err),
			errors.Is(err, fencelock.ErrClosed), errors.Is(err, fencelock.ErrRegressed):
			return err
		default:
			r.log(ctx, slog.LevelError, "this process cannot join an election, and will retry", err)
		}
		if r.pauses.Sleep(ctx) != nil {
			return nil // a shutdown is no failure
		}
	}
}

// wait says how long one attempt waits for the lock. A waiter takes over at once, but for a
// lease on MySQL it sends 25 requests a second. If the steps are rare anyway, one attempt after
// each pause is enough.
func (r *repeater) wait() fencelock.Option {
	if r.Interval >= maxPause {
		return fencelock.Wait(0)
	}
	return fencelock.Wait(repeatWait)
}

// lead makes the steps of one term, until one of them fails or ctx ends.
func (r *repeater) lead(ctx context.Context, token fencelock.Token) error {
	lock := *r.lock.Load()
	for {
		// After a pause of the process, this goroutine may run before the timer that ends ctx.
		if err := cmp.Or(context.Cause(ctx), lock.Err()); err != nil {
			return err
		}
		next := time.Now().Add(r.Interval)
		if err := r.call(ctx, token); err != nil {
			return r.stepDown(ctx, token, err, next)
		}
		r.pauses.Reset()
		_ = backoff.Sleep(ctx, time.Until(next))
	}
}

// errStepDown ends a term after a failed step, whose own error has been logged.
var errStepDown = errors.New("the leader has stepped down")

// stepDown ends a term after a step has failed with err. It keeps the lock until the next step is
// due, because otherwise each follower would repeat the failure at once.
func (r *repeater) stepDown(
	ctx context.Context, token fencelock.Token, err error, next time.Time,
) error {
	if ctx.Err() != nil { // that is usual at a shutdown, and campaign reports a loss
		r.log(ctx, slog.LevelInfo, "a leader's step was cut short", err)
		return context.Cause(ctx)
	}
	r.log(ctx, slog.LevelError, "a leader's step has failed", err)
	if want, refused := refusalOf(token, err); refused {
		r.minToken = want
		return errStepDown // this token is of no use anymore, so we do not wait
	}
	_ = backoff.Sleep(ctx, time.Until(next))
	return cmp.Or(context.Cause(ctx), errStepDown)
}

// refusalOf reports whether err is a fence's refusal of token, and not of another lock's token.
// want is the lowest token that the fence admits, or 0 if err does not say.
func refusalOf(token fencelock.Token, err error) (want fencelock.Token, refused bool) {
	if stale, ok := errors.AsType[*fencelock.StaleError](err); ok {
		return stale.Want, stale.Have == token
	}
	return 0, errors.Is(err, fencelock.ErrStale)
}

// call makes one step. If that hangs, we only log it. We cannot step down, because a step without
// a fence would then work beside the next leader.
func (r *repeater) call(ctx context.Context, token fencelock.Token) error {
	limited, cancel := context.WithTimeout(ctx, r.Timeout)
	defer cancel()
	hangsAfter := max(r.Timeout, r.Timeout+hangGrace) // the sum can overflow
	hang := time.AfterFunc(hangsAfter, func() {
		const message = "a leader's step ignores its timeout; restart this process if it hangs"
		r.log(ctx, slog.LevelError, message, context.Cause(limited))
	})
	defer hang.Stop()

	err := r.step(limited, token)
	if err != nil && limited.Err() != nil && ctx.Err() == nil {
		return fmt.Errorf("the step took longer than its timeout of %v: %w", r.Timeout, err)
	}
	return err
}

func (r *repeater) log(ctx context.Context, level slog.Level, message string, err error) {
	slog.Log(ctx, level, message, "name", fmt.Sprintf("%.80s", r.name), "error", err)
}
