package pgstore

import (
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/option"
	"github.com/fencelock/fencelock/internal/sqlkit"
)

const (
	strictKey option.Key = "pg.Strict"
	idleKey   option.Key = "pg.IdleTimeout"
)

// Strict is the option pg.Strict.
func Strict() fencelock.Option { return func(s *option.Set) { s.Put(strictKey, true) } }

// IdleTimeout is the option pg.IdleTimeout.
func IdleTimeout(d time.Duration) fencelock.Option { return func(s *option.Set) { s.Put(idleKey, d) } }

// longestIdle leaves room for AdmitWait in the server's timeouts, which are milliseconds in an int32.
const longestIdle = 24 * 24 * time.Hour

// rollbackWait limits a rollback. A client that gives up closes the connection, which has the same
// effect.
const rollbackWait = time.Second

// limitIdleTime returns the ID of the transaction. The settings end with it, so they are safe behind
// a pooler. A client that is stopped while it receives a large result leaves the session active, not
// idle; tcp_user_timeout ends that one.
//
// $1 milliseconds, or 0 to leave the settings alone
const limitIdleTime = `
SELECT pg_current_xact_id()::text, CASE WHEN $1::bigint = 0 THEN '' ELSE
	set_config('idle_in_transaction_session_timeout', $1::bigint::text, true) ||
	set_config('tcp_user_timeout', $1::bigint::text, true) END`

// currentTransaction returns the ID of the transaction, or "" if it has written nothing.
const currentTransaction = `SELECT coalesce(pg_current_xact_id_if_assigned()::text, '')`

var errEndedEarly = errors.New("the function has ended the transaction and may have committed it, and later writes were not fenced; " +
	"leave COMMIT and ROLLBACK to WithFence")

// Tx is a transaction that WithFence has begun.
type Tx interface {
	Querier
	Commit(ctx context.Context) error

	// Rollback does nothing if the transaction has ended.
	Rollback(ctx context.Context) error

	// IsEnded reports whether Query has returned err because Commit or Rollback had been called.
	IsEnded(err error) bool
}

// FencedTx is a call of WithFence whose arguments have been checked.
type FencedTx struct {
	// Options has the client's own option for the isolation level.
	Options option.Set

	fence Fence
	name  string
	token fencelock.Token
	idle  time.Duration
}

// NewFencedTx checks the arguments of WithFence. function is its name for errors, and isolation is
// the key of its option for the isolation level.
func NewFencedTx(function, name string, token fencelock.Token, opts []fencelock.Option, isolation option.Key) (FencedTx, error) {
	set, err := lease.Options(function, option.ForNames, opts, slices.Concat(OptionKeys, []option.Key{strictKey, idleKey, isolation})...)
	if err != nil {
		return FencedTx{}, err
	}
	if err = lease.CheckName(name); err != nil {
		return FencedTx{}, err
	}
	if err = sqlkit.CheckToken(name, token); err != nil {
		return FencedTx{}, err
	}
	idle, given := set.Own(idleKey).(time.Duration)
	if !given {
		idle = sqlkit.DefaultIdleTimeout
	}
	if idle < 0 || idle > longestIdle {
		return FencedTx{}, fmt.Errorf("fencelock: %s: option IdleTimeout(%v) must be between 0 and %v", function, idle, longestIdle)
	}
	tables, err := TablesOf(set)
	if err != nil {
		return FencedTx{}, fmt.Errorf("fencelock: %s: %w", function, err)
	}
	// If the previous holder is frozen, we must outwait its timeout, which is most likely the same.
	fence := Fence{Tables: tables, Prefix: set.Prefix, Strict: set.Own(strictKey) != nil, ExtraWait: idle}
	return FencedTx{Options: set, fence: fence, name: name, token: token, idle: idle}, nil
}

// Run admits the token in tx, calls fn and commits. It ends tx in any case, also after a panic.
func (f FencedTx) Run(ctx context.Context, tx Tx, fn func() error) error {
	defer func() {
		limited, cancel := context.WithTimeout(context.WithoutCancel(ctx), rollbackWait)
		defer cancel()
		_ = tx.Rollback(limited)
	}()
	// The timeout comes before Admit, so that the row of the fence is never locked without it.
	var id string
	milliseconds := (f.idle + time.Millisecond - 1).Milliseconds()
	if err := QueryRow(ctx, tx, limitIdleTime, []any{milliseconds}, &id, new(string)); err != nil {
		return f.Failed(ctx, "begin", err)
	}
	f.fence.Tx = tx
	if err := f.fence.Admit(ctx, f.name, f.token); err != nil {
		return withContext(ctx, err)
	}
	if err := fn(); err != nil {
		return err
	}
	// This also finds a transaction that has failed or timed out. If we left that to COMMIT, we
	// could not tell it from a lost reply with every client.
	var current string
	if err := QueryRow(ctx, tx, currentTransaction, nil, &current); err != nil {
		if tx.IsEnded(err) && ctx.Err() == nil {
			err = fmt.Errorf("%w: %w", errEndedEarly, err)
		}
		return f.Failed(ctx, "commit", err)
	}
	if current != id {
		return f.Failed(ctx, "commit", errEndedEarly)
	}
	return f.commit(ctx, tx)
}

// Failed returns the error for a step that has failed without committing anything.
func (f FencedTx) Failed(ctx context.Context, step string, err error) error {
	return fmt.Errorf("fencelock: fence %q: cannot %s the transaction: %w", f.name, step, withContext(ctx, Explain(err)))
}

func (f FencedTx) commit(ctx context.Context, tx Tx) error {
	if err := ctx.Err(); err != nil {
		return f.Failed(ctx, "commit", err)
	}
	err := tx.Commit(ctx)
	switch {
	case err == nil && ctx.Err() == nil:
		return nil
	case err == nil:
		// Some clients send a cancel request when ctx ends. If that ends the wait for a synchronous
		// standby, PostgreSQL reports success for a commit that may get lost.
		err = ctx.Err()
	case refusesCommit(Code(err)):
		return f.Failed(ctx, "commit", err)
	case errors.Is(err, driver.ErrBadConn): // it would tell the caller that a retry is safe
		err = errors.New("the connection has ended")
	}
	return fmt.Errorf("%w: fence %q: %w", sqlkit.ErrCommitUnknown, f.name, withContext(ctx, err))
}

// refusesCommit reports whether a SQLSTATE in reply to COMMIT proves a rollback. Trouble with the
// connection, a pooler or the server itself can also come after the commit record was written.
func refusesCommit(code string) bool {
	const completionUnknown = "40003"
	return len(code) == 5 && code != completionUnknown && !slices.Contains([]string{"08", "53", "57", "58", "XX"}, code[:2])
}

// withContext makes err match the error of ctx if that has ended. Clients may report only the
// consequence, such as a cancelled statement.
func withContext(ctx context.Context, err error) error {
	if ended := ctx.Err(); ended != nil && !errors.Is(err, ended) {
		return fmt.Errorf("%w: %w", err, ended)
	}
	return err
}
