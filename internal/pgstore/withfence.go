package pgstore

import (
	"context"
	"strconv"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/option"
	"github.com/fencelock/fencelock/internal/sqlkit"
)

const strictKey option.Key = "pg.Strict"

// Strict is the option pg.Strict.
func Strict() fencelock.Option { return func(s *option.Set) { s.Put(strictKey, true) } }

// FenceCall is a call of WithFence whose arguments have been checked.
type FenceCall struct {
	Tx    GuardedTx
	name  string
	token fencelock.Token
}

// NewFenceCall checks the arguments of WithFence. function is its name for errors, and isolation is
// the key of its option for the isolation level.
func NewFenceCall(function, name string, token fencelock.Token, opts []fencelock.Option, isolation option.Key) (FenceCall, error) {
	tx, err := newGuardedTx(function, name, option.ForNames, opts, strictKey, isolation)
	if err != nil {
		return FenceCall{}, err
	}
	if err = option.CheckName(name); err != nil {
		return FenceCall{}, err
	}
	tx.fence.Strict = tx.Options.Own(strictKey) != nil
	return FenceCall{tx, name, token}, sqlkit.CheckToken(name, token)
}

// WithFence waits for the turn of the call on pool, and then runs its transaction.
func WithFence[P any](ctx context.Context, call FenceCall, pool *P, maxConns int, run Runner) error {
	tx := call.Tx
	turn, err := sqlkit.AwaitTurn(ctx, pool, maxConns, tx.fence.Tables.SQL("fencelock_fences"), tx.fence.Prefix+call.name, call.token)
	if err != nil {
		return tx.Failed(ctx, "begin", err)
	}
	defer turn.Leave()
	return run(ctx, tx.guardedBy(admitStep{tx, call.name, call.token, turn}))
}

// admitStep is the first step of WithFence: it admits the token.
type admitStep struct {
	GuardedTx
	name  string
	token fencelock.Token
	turn  *sqlkit.Turn
}

func (g admitStep) enter(ctx context.Context, tx Querier) (id string, err error) {
	g.fence.Tx = tx
	if id, err = g.fence.admit(ctx, g.name, g.token); err != nil {
		return "", err
	}
	g.turn.Admitted()
	return id, nil
}

func (g admitStep) beginAndEnter(ctx context.Context, c Batcher, begin string) (id string, err error) {
	admission := upsert
	if g.fence.Strict {
		admission = strictUpsert
	}
	key := g.fence.Prefix + g.name
	wait, idle := g.fence.limits()
	err = beginWith(ctx, c, begin,
		Call{SQL: string(setLimits), Args: []any{strconv.FormatInt(wait, 10) + "ms", idle}},
		Call{
			SQL:  g.fence.Tables.SQL(admission),
			Args: []any{Key(key), sqlkit.Label(key), int64(g.token)},
			Row:  func(row Scanner) error { return row.Scan(&id, nil) },
		},
	)
	switch {
	case err != nil && Code(err) == "":
		return "", g.Failed(ctx, "begin", err)
	case err != nil:
		return "", withContext(ctx, admissionFailed(g.name, err))
	case id == "":
		g.fence.Tx = c
		return "", withContext(ctx, g.fence.refusal(ctx, g.name, g.token))
	}
	g.turn.Admitted()
	return id, nil
}
