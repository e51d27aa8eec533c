package cas

import (
	"context"
	"errors"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/checkup"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/option"
)

// Checker is a [Store] that adds findings of its own to [Locker.Check].
type Checker interface {
	Store

	// Check looks at permissions and settings. It returns an error only if it cannot reach the store.
	Check(ctx context.Context) ([]fencelock.Finding, error)
}

// Check tries the locks out on the store. A race of eight attempts shows a Put that is not atomic,
// though it cannot prove that it is. The first check takes four seconds longer than later ones,
// because it uses two new names. See [fencelock.Checker].
//
// The findings are trial, latency, wake-up, and those of a Store that is a [Checker]. Package kube adds:
//
//   - rights: the account may get, create and patch the check's own Leases.
//   - expiry: no Lease of ours lacks the managedFields that tell when it was written.
//
// Package s3 adds:
//
//   - rights: the account has the IAM actions that locks and fences need.
//   - conditions: the server honours conditional writes, and lets only one of eight win a race.
func (l *Locker) Check(ctx context.Context) ([]fencelock.Finding, error) {
	_, watches := l.store.(Watcher)
	own, _ := l.store.(checkup.Store)
	return l.engine.Check(ctx, lease.Checkup{
		Survey:      l.checkStore,
		NewDriver:   func(set option.Set) (lease.Driver, error) { return newDriver(l.store, set), nil },
		Interrupted: func(err error) bool { return errors.Is(err, ErrThrottled) || own != nil && own.Interrupted(err) },
		Denied:      func(err error) bool { return errors.Is(err, ErrDenied) },
		DeniedFix:   "allow reads and writes of the records whose keys contain fencelock-check, in the account's rights and the store's policies",
		Polls:       !watches,
		WakeFix:     "allow the client to watch, and let no proxy buffer the replies",
	})
}

func (l *Locker) checkStore(ctx context.Context) (checkup.Report, error) {
	switch s := l.store.(type) {
	case checkup.Store:
		slot := l.engine.Key("fencelock-check/0")
		return s.Survey(ctx, []string{SafeName(slot), SafeName(slot + "/trial")})
	case Checker:
		findings, err := s.Check(ctx)
		return checkup.Report{Findings: findings}, err
	}
	_, err := l.store.Get(ctx, "fencelock-check")
	if errors.Is(err, ErrDenied) || errors.Is(err, ErrThrottled) {
		err = nil // the store can be reached, and the trial tells the rest
	}
	return checkup.Report{}, err
}
