package jobtest

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/fencelock/fencelock"
)

// refusal is the plan of a trial that finds a job that goes on without its lock, or takes its work
// for done. Unlike the other faults, it strikes before the pause: A's first attempt to lock fails
// with cause. So A makes other steps than in its serial runs.
type refusal struct {
	pair  *pair
	cause error
	step  int
}

var (
	errOutage        = errors.New("the server of the locks is down")
	errAnotherPath   = errors.New("takes another path, which Run does not test")
	errOutlastsReset = errors.New("leaves data that reset does not clear")
)

// exploreRefusals lets each A run alone after a refusal, and then pauses it before each step that
// it has made there.
func (s *suite) exploreRefusals(pairs []*pair) error {
	for _, r := range refusalsOf(pairs) {
		steps, err := s.scoutRefusal(r)
		if errors.Is(err, errOutlastsReset) { // such as a queue, which would spoil all further trials
			s.test.Logf("jobtest: after a refusal, job %d %v; so Run tests no further refusal of any job",
				r.pair.a.number, err)
			return nil
		}
		if err != nil {
			return err
		}
		for r.step = 1; r.step <= steps; r.step++ {
			if _, err = s.tryScript(r.pair, r.run); err != nil {
				return err
			}
		}
	}
	return nil
}

// refusalsOf returns the refusals without a pause.
func refusalsOf(pairs []*pair) (all []refusal) {
	for _, p := range pairs {
		if p.a.usesLocker {
			all = append(all, refusal{p, errOutage, noPause}, refusal{p, fencelock.ErrHeld, noPause})
		}
	}
	return all
}

// scoutRefusal returns how many steps of A are to be tested. With Retry, the work must be done in
// the end. Without, whatever A does alone counts as right, as in any serial run.
func (s *suite) scoutRefusal(r refusal) (steps int, err error) {
	direct := r.runAlone
	if r.pair.a.retries {
		direct = r.run
	}
	t, err := s.tryScript(r.pair, direct)
	switch {
	case err == nil:
		steps = t.first().record().steps
	case !errors.Is(err, errAnotherPath):
		return 0, err
	case r.pair.a.number == r.pair.b.number: // once for each job
		what, _, _ := strings.Cut(err.Error(), "\n") // without the story
		s.test.Logf("jobtest: after the error %q, job %d %s", r.cause, r.pair.a.number, what)
	}
	return steps, s.requireResetToWork(r.pair)
}

// runAlone returns errAnotherPath if A crashes, hangs, or has neither its whole effect nor none.
func (r refusal) runAlone(t *trial) error {
	if err := r.start(t).await(); err != nil {
		return fmt.Errorf("%w: %w", errAnotherPath, err)
	}
	got, err := t.outcome()
	if err == nil && t.pair.judge(got) != nil {
		return fmt.Errorf("%w: it leaves %s", errAnotherPath, got.data)
	}
	return err
}

// requireResetToWork returns errOutlastsReset unless B alone still does what it did at the start.
func (s *suite) requireResetToWork(p *pair) error {
	_, err := s.runTrial(p, func(t *trial) error {
		t.start(p.b, noPause)
		return t.check()
	})
	if errors.Is(err, errWrongData) {
		return errOutlastsReset
	}
	return err
}

// run runs B twice, as reportedExpiry does, but only while A is paused. After the end of A, B would
// only make up for the work that A has left undone.
func (r refusal) run(t *trial) error {
	a := r.start(t)
	if err := a.await(); err != nil {
		return err
	}
	if isClosed(a.paused) {
		t.runBTwice()
	}
	return t.finish()
}

func (r refusal) start(t *trial) *Process {
	return t.startJob(t.pair.a, r.step, func(ctx context.Context, p *Process) error {
		p.locker.refusal.Store(&r.cause)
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
