package jobtest

// plansAfterB returns the trials in which B runs to its end before A starts. They find a mistake on
// a path that A does not take on the data of reset, such as "sold out" or "already done".
//
// They are only for an A that uses Retry. Any other may ask the store about its lost write, find
// that of B, and return nil, which would count as a second success.
func plansAfterB(pairs []*pair) []plan {
	var plans []plan
	for _, p := range pairs {
		if !p.a.retries {
			continue
		}
		for step := 1; step <= p.stepsAfterB; step++ {
			crashes := plan{pair: p, step: step, fault: crash, afterB: true}
			plans = append(plans, crashes)
			plans = append(plans, plansForOneRequest(crashes)...)
		}
	}
	return plans
}

// learnAfterB records the serial run of A that has followed one of B.
func (p *pair) learnAfterB(a *Process) {
	p.stepsAfterB = a.record().steps
	p.answersRepeat = p.a.number == p.b.number && a.isAnswer(a.err)
}

// runBFirst runs B to its end. If A repeats the request of B, its caller has missed the answer, and
// so retries until it gets another. Otherwise nobody would finish a repeat that a fault has stopped
// halfway. If a repeat gives no answer even without a fault, that of B must do.
func (t *trial) runBFirst() error {
	b, err := t.runToEnd(t.pair.b)
	if t.pair.answersRepeat {
		t.unheard = b
	}
	return err
}
