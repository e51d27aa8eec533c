package lease

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/checkup"
	"github.com/fencelock/fencelock/internal/option"
)

// Checkup is what a backend contributes to Check.
type Checkup struct {
	// Survey asks about the server and the client. It returns an error if the server cannot be
	// reached. It runs before the trial, and again if that fails.
	Survey func(ctx context.Context) (checkup.Report, error)

	// NewDriver returns the driver for one of the Racers+2 contenders of the trial, with these
	// settings. The attempts of different contenders must meet on the server, like those of different
	// processes. The trial calls Idle when it is over. It holds up to two locks at a time, while one
	// more attempt waits or the other racers try.
	//
	// If NewDriver is nil, all borrow the Locker's own driver, which must then send every attempt to
	// the server and leave the option Backoff to the engine. The trial never calls its Idle.
	NewDriver func(s option.Set) (Driver, error)

	// NewGuard may be nil. It replaces NewDriver for the contender that waits for a slot and holds it,
	// in a backend whose waiters each need a connection.
	NewGuard func(s option.Set) (Driver, error)

	// Slots is how many trials can run at once in all processes; further ones wait. Racers is how many
	// attempts race for one lock, at least two. Zero means 16 slots and 8 racers.
	Slots, Racers int

	// Interrupted may be nil. It reports whether an error of the trial is the client's own way to
	// say that a connection broke or a request timed out. Those of the standard library are known.
	Interrupted func(err error) bool

	// Denied may be nil. It reports whether an error of the trial says that the account may not use
	// the check's names. DeniedFix is then the fix.
	Denied    func(err error) bool
	DeniedFix string

	// Polls means that this kind of Locker never wakes its waiters, so that is no finding.
	Polls bool

	// Listens may be nil. It reports whether the server can wake the attempt that is waiting on d, a
	// result of NewDriver. A driver needs it if it polls faster than the option Backoff says while it
	// cannot be woken, because the trial then cannot tell from the time of a hand-over.
	Listens func(d Driver) bool

	// WakeFix is the fix of the finding that waiters are not woken.
	WakeFix string
}

// Check implements fencelock.Checker. The findings of the trial come first.
func (l *Locker) Check(ctx context.Context, c Checkup) ([]fencelock.Finding, error) {
	checking, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(l.open, cancel)()
	findings, err := l.check(checking, c)
	switch {
	case err == nil:
		return findings, nil
	case ctx.Err() != nil && !errors.Is(err, ctx.Err()):
		err = fmt.Errorf("%w (%w)", ctx.Err(), err)
	case ctx.Err() == nil && l.open.Err() != nil:
		err = fencelock.ErrClosed
	}
	return findings, fmt.Errorf("fencelock: check: %w", unmark(err))
}

func (l *Locker) check(ctx context.Context, c Checkup) ([]fencelock.Finding, error) {
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	l.mu.Lock()
	if l.closed {
		l.mu.Unlock()
		return nil, fencelock.ErrClosed
	}
	l.tasks.Add(1) // so that the trial's clean-up can begin a task
	l.mu.Unlock()
	defer l.tasks.Done()

	report, err := c.survey(ctx)
	if err != nil {
		return report.Findings, err
	}
	if report.NoTrial != "" {
		return report.WithoutTrial(), nil
	}
	if slices.ContainsFunc(report.Findings, func(f fencelock.Finding) bool { return f.ID == checkup.WakeUp }) {
		c.Polls = true
	}
	trial, err := l.judgeTrial(ctx, c)
	return trial.And(report).Findings, err
}

func (c Checkup) survey(ctx context.Context) (checkup.Report, error) {
	ctx, cancel := context.WithTimeout(ctx, stepLimit)
	defer cancel()
	return c.Survey(ctx)
}

// judgeTrial returns the findings of the trial, or an error if the trial has proven nothing.
func (l *Locker) judgeTrial(ctx context.Context, c Checkup) (checkup.Report, error) {
	verdict := func(a checkup.Answer) (checkup.Report, error) {
		return checkup.Run(ctx, checkup.Known(checkup.Trial, a))
	}
	for repeated := false; ; repeated = true {
		passed, err := l.runTrial(ctx, c)
		if err == nil {
			return passed, nil
		}
		if broken, proven := errors.AsType[violation](err); proven {
			return verdict(checkup.Failure(string(broken),
				"do not lock on this server until all clients reach one primary whose writes are atomic; see the backend's page"))
		}
		if ctx.Err() != nil {
			return checkup.Report{}, err
		}
		if c.Denied != nil && c.Denied(err) {
			return verdict(checkup.Forbidden(err, c.DeniedFix))
		}
		if !c.interrupted(err) {
			// The error says something about the set-up only if the server still answers.
			if _, gone := c.survey(ctx); gone != nil {
				return checkup.Report{}, gone
			}
			return verdict(checkup.Failure("locks do not work: "+err.Error(), "remove the cause of this error; the other findings may name it"))
		}
		// A second trial that passes must not hide a set-up that loses locks now and then.
		if repeated || errors.Is(err, fencelock.ErrLost) {
			return checkup.Report{}, err
		}
	}
}

// interrupted reports whether err is a broken connection or a timeout.
func (c Checkup) interrupted(err error) bool {
	if lost, ok := errors.AsType[*fencelock.LostError](err); ok && lost.Reason == fencelock.SessionGone {
		return true
	}
	_, network := errors.AsType[net.Error](err) // deadlines are among them
	return network || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, errGrantExpired) ||
		c.Interrupted != nil && c.Interrupted(err)
}

// runTrial also waits for the trial's clean-up, which goes on in the background if ctx ends.
func (l *Locker) runTrial(ctx context.Context, c Checkup) (checkup.Report, error) {
	t := newTrial(c, l)
	report, err := t.run(ctx)
	cleanedUp := make(chan struct{})
	l.tasks.Go(func() {
		defer close(cleanedUp)
		t.close()
	})
	select {
	case <-cleanedUp:
	case <-ctx.Done():
	}
	return report, t.withCause(err)
}
