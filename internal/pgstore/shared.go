package pgstore

import (
	"context"
	"errors"
	"slices"

	"github.com/fencelock/fencelock/internal/claim"
	"github.com/fencelock/fencelock/internal/option"
	"github.com/fencelock/fencelock/internal/sqlkit"
)

// The holders of a shared lock have the same token. If one on another pool commits it between our
// rollback and [admitStep.readmit], the row no longer shows whether an earlier holder has committed,
// too. So the first of them commits the token before it calls its function. The others find the
// token in the row, where no earlier holder can replace it.

// isShared reports whether ctx comes from a WithLock that has a shared lock on one of the names.
func isShared(ctx context.Context, claims claim.List) bool {
	return slices.ContainsFunc(claims, func(c claim.Claim) bool { return option.IsShared(ctx, c.Name) })
}

// runShared runs tx, but calls the function in a second transaction if the first one has raised
// the fence of a shared name.
func (g *admitStep) runShared(ctx context.Context, tx GuardedTx, run Runner) error {
	first, skipped := tx, false
	first.skipsCall = func() bool {
		skipped = g.hasRaisedShared(ctx)
		return skipped
	}
	switch err := run(ctx, first.guardedBy(g)); {
	case skipped && errors.Is(err, sqlkit.ErrCommitUnknown): // only its text, because the function has not run
		return g.Failed(ctx, "begin", errors.New(err.Error()))
	case !skipped || err != nil:
		return err
	}
	return run(ctx, tx.guardedBy(g))
}

// hasRaisedShared reports whether the row of a shared name lacked our token. The token of any other
// name is new in each job, so a second transaction would slow every job down. Only the job itself
// can commit that token on another pool, as from a second goroutine. [admitStep.readmit] then
// cannot vouch for the function's error, and the call only quotes it.
func (g *admitStep) hasRaisedShared(ctx context.Context) bool {
	for i, a := range g.admissions {
		if _, version := a.row(); version != ownToken && option.IsShared(ctx, g.claims[i].Name) {
			return true
		}
	}
	return false
}
