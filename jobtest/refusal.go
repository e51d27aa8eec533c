package jobtest

import (
	"context"
	"errors"

	"github.com/fencelock/fencelock"
)

// A refusal finds a job that goes on without its lock, or takes its work for done. Unlike the other
// faults, it strikes before the pause: A's first attempt to lock fails. So A makes other steps than
// in its serial runs.

var errOutage = errors.New("the server of the locks is down")

// exploreRefusals runs the trials of each A that has a lock to be refused.
func (s *suite) exploreRefusals(pairs []*pair) error {
	for _, p := range pairs {
		if !p.a.usesLocker {
			continue
		}
		for _, cause := range []error{errOutage, fencelock.ErrHeld} {
			if err := s.exploreRefusal(p, cause); err != nil {
				return err
			}
		}
	}
	return nil
}

// exploreRefusal pauses A before each step that it makes after a refusal.
func (s *suite) exploreRefusal(p *pair, cause error) error {
	scout, err := s.tryScript(p, refusalAlone(cause))
	if err != nil {
		return err
	}
	if scout.aTookAnotherPath {
		if p.a.number == p.b.number { // once for each job
			s.test.Logf("jobtest: job %d takes another path after the error %q, "+
				"and Run does not test that path", p.a.number, cause)
		}
		return nil
	}
	for step := range scout.first().record().steps {
		if _, err = s.tryScript(p, refusal(cause, step+1)); err != nil {
			return err
		}
	}
	return nil
}

// refusalAlone is a serial run, so whatever A does counts as right: it may queue its work, exit or
// wait for long. Only with Retry must the work be done in the end.
func refusalAlone(cause error) script {
	return func(t *trial) error {
		a := t.startRefused(cause, noPause)
		if t.pair.a.retries {
			return t.check()
		}
		if t.aTookAnotherPath = a.await() != nil; t.aTookAnotherPath {
			return nil
		}
		got, err := t.outcome()
		if err != nil {
			return err
		}
		t.aTookAnotherPath = t.pair.judge(got) != nil
		return nil
	}
}

// refusal runs B twice, as reportedExpiry does, but only while A is paused. After the end of A, B
// would only make up for the work that A has left undone.
func refusal(cause error, step int) script {
	return func(t *trial) error {
		a := t.startRefused(cause, step)
		if err := a.await(); err != nil {
			return err
		}
		if isClosed(a.paused) {
			t.runBTwice()
		}
		return t.finish()
	}
}

func (t *trial) startRefused(cause error, pauseAt int) *Process {
	return t.startJob(t.pair.a, pauseAt, func(ctx context.Context, p *Process) error {
		p.locker.refusal.Store(&cause)
		return t.pair.a.job(ctx, p)
	})
}

// refuse returns the error of an attempt that must fail, or nil. Only one attempt fails, so that a
// job that tries until it has its lock does not hang.
func (l *locker) refuse(name string) error {
	cause := l.refusal.Swap(nil)
	if cause == nil {
		return nil
	}
	l.process.tell("does not get the lock %q: %v", name, *cause)
	if errors.Is(*cause, fencelock.ErrHeld) {
		return &fencelock.HeldError{Name: name}
	}
	return *cause
}
