package sqlkit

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

// This file is the wait of WithTxLock. A call makes attempts, each in a transaction of its own,
// until one has the lock. Only that one calls the user's function.
//
//	wait for a turn ──► attempt ──► locked: call the function, commit
//	   ▲                 │   ▲
//	   │                 │   └── poll in the queue of the lease ◄── Leased
//	   └── pause ◄───────┴── Locked, Blocked, Conflict
//
// An attempt that waits in the server and times out proves no holder: the table may be locked, or
// the server slow. So a call that has to know begins with attempts that do not wait.

const (
	// round is how long a waiter keeps its turn, and its place in the server's queue. If no call
	// ended, the Patience of the turns would let more and more of them take a connection. It is
	// MySQL's default for innodb_lock_wait_timeout, which most attempts leave in force there.
	round = 50 * time.Second

	// tryBlockLimit is how long a try may be blocked by something other than a holder.
	tryBlockLimit = time.Second

	// onceLimit is how long Wait(0) waits for a turn, a connection and the server's answer.
	onceLimit = 5 * time.Second

	// answerGrace lets the server's timeout arrive before ours, which would cost the connection.
	answerGrace = 50 * time.Millisecond
)

// Obstacle is why an attempt did not get the lock.
type Obstacle string

// Only Locked and Leased show that the name has a holder.
const (
	Locked   Obstacle = "another transaction or session has the lock"
	Leased   Obstacle = "a lease has the lock"
	Blocked  Obstacle = "the server has ended our wait for a lock, row or table"
	Conflict Obstacle = "the transaction was in conflict with another one"
)

// Refusal is the error of an attempt that has been rolled back, and is worth repeating.
type Refusal struct {
	Obstacle Obstacle
	Cause    error // the server's error, or nil
}

func (r *Refusal) Error() string {
	if r.Cause == nil {
		return string(r.Obstacle)
	}
	return fmt.Sprintf("%s: %v", r.Obstacle, r.Cause)
}

func (r *Refusal) Unwrap() error { return r.Cause }

// TxAttempt says how one transaction asks for the lock.
type TxAttempt struct {
	// Try means that it must not wait for a holder.
	Try bool

	// Limit is how long each of its statements should wait in the server. It is at least 1 ms.
	Limit time.Duration

	Turn *Turn

	// Locked must be called right before the user's function. It ends the wait. If the wait was
	// already over, it returns an error, and the function must not be called.
	Locked func() error
}

// TxLockCall is one call of WithTxLock.
type TxLockCall struct {
	Function string // such as "pg.WithTxLock"
	Name     string
	Options  option.Set
	Turns    TxTurns

	// Attempt runs one transaction to its end. Its error names Function, and may wrap a [Refusal].
	Attempt func(context.Context, TxAttempt) error

	// Queue is sqllease.Driver.QueueTx for the name.
	Queue func(context.Context) (leased bool, err error)
}

// txWait is the state of a running [TxLockCall].
type txWait struct {
	TxLockCall
	once   bool // Wait(0)
	nested bool // the call is inside WithLock for the same name

	end    time.Time   // zero without the option Wait
	expiry *time.Timer // cancels the attempts after end; nil without the option Wait

	refusal   *Refusal // the last one, or nil
	sawHolder bool
	called    bool // the user's function
}

// Run makes attempts until one gets the lock or fails, or the wait is over.
func (c TxLockCall) Run(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return c.wrap(err)
	}
	w := &txWait{TxLockCall: c, nested: option.InsideWithLock(ctx, c.Name)}

	// A deadline would not do, because the transaction that gets the lock goes on with this ctx.
	attempts, cancel := context.WithCancel(ctx)
	defer cancel()
	if c.Options.Given(option.Wait) {
		w.once = c.Options.Wait == 0
		w.end = time.Now().Add(cmp.Or(c.Options.Wait, onceLimit))
		w.expiry = time.AfterFunc(time.Until(w.end.Add(answerGrace)), cancel)
		defer w.expiry.Stop()
	}

	for pauses := newBackoff(); ; {
		again, err := w.takeTurn(attempts)
		if w.called || err != nil && !hasEnded(attempts) {
			return err
		}
		if !again || pauses.Sleep(attempts) != nil || w.isOver() {
			return w.giveUp(ctx.Err())
		}
	}
}

// takeTurn makes the attempts of one turn. If they were refused, err is nil.
func (w *txWait) takeTurn(ctx context.Context) (again bool, err error) {
	try := !w.sawHolder && (w.nested || w.Options.Given(option.Wait))
	turn, err := w.Turns.await(ctx, try)
	if err != nil {
		return false, err
	}
	defer turn.Leave()

	pauses := newBackoff()
	for until := time.Now().Add(round); time.Now().Before(until); {
		err = w.Attempt(ctx, w.newAttempt(ctx, turn, try))
		refusal, refused := errors.AsType[*Refusal](err)
		if w.called || !refused {
			return false, err
		}
		w.refusal = refusal
		w.sawHolder = w.sawHolder || refusal.Obstacle == Locked || refusal.Obstacle == Leased
		switch {
		case w.sawHolder && (w.once || w.nested):
			return false, nil
		case w.once && refusal.Obstacle == Blocked:
			return false, err
		case try || refusal.Obstacle != Leased:
			return true, nil
		}
		if err = pauses.Sleep(ctx); err != nil {
			return false, err
		}
		if err = w.outwaitLease(ctx, until); err != nil {
			return false, w.wrap(fmt.Errorf("wait for the lease: %w", err))
		}
	}
	return true, nil
}

func (w *txWait) newAttempt(ctx context.Context, turn *Turn, try bool) TxAttempt {
	limit := round
	if try {
		limit = tryBlockLimit
	}
	if !w.end.IsZero() {
		limit = min(limit, time.Until(w.end))
	}
	if deadline, ok := ctx.Deadline(); ok { // the server may not learn that the client has given up
		limit = min(limit, time.Until(deadline))
	}
	limit = max(limit, time.Millisecond)
	return TxAttempt{Try: try, Limit: limit, Turn: turn, Locked: func() error {
		if w.expiry != nil && !w.expiry.Stop() {
			<-ctx.Done() // the timer is about to cancel it
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		turn.Admitted()
		w.called = true
		return nil
	}}
}

// outwaitLease polls until the name has no lease, or until the given time.
func (w *txWait) outwaitLease(ctx context.Context, until time.Time) error {
	for pauses := newBackoff(); time.Now().Before(until); {
		if leased, err := w.Queue(ctx); err != nil || !leased {
			return err
		}
		if err := pauses.Sleep(ctx); err != nil {
			return err
		}
	}
	return nil
}

// hasEnded waits for ctx if its deadline has passed, because a dialer may notice that first.
func hasEnded(ctx context.Context) bool {
	if deadline, ok := ctx.Deadline(); ok && !time.Now().Before(deadline) {
		<-ctx.Done()
	}
	return ctx.Err() != nil
}

func (w *txWait) isOver() bool { return !w.end.IsZero() && !time.Now().Before(w.end) }

var errInsideWithLock = errors.New("the name is taken, and the call is inside WithLock for it, " +
	"so it could wait for itself forever; call WithFence there")

// giveUp returns the error of a call that ends without the lock. ctxErr is that of the caller's ctx.
func (w *txWait) giveUp(ctxErr error) error {
	switch {
	case w.nested && w.sawHolder:
		return w.wrap(errInsideWithLock)
	case !w.nested && (w.sawHolder || w.Turns.hasHolder()):
		return &fencelock.HeldError{Name: strings.Clone(w.Name), Cause: ctxErr}
	case w.refusal != nil:
		return w.wrap(fmt.Errorf("%w: %w", w.refusal, cmp.Or(ctxErr, context.DeadlineExceeded)))
	case ctxErr != nil:
		return w.wrap(ctxErr)
	}
	return w.wrap(fmt.Errorf("got no connection or no answer in time: %w", context.DeadlineExceeded))
}

func (c TxLockCall) wrap(err error) error {
	return fmt.Errorf("fencelock: %s %q: %w", c.Function, c.Name, err)
}
