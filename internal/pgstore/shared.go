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

// runShared runs tx, but calls the function in a second transaction if the first one has raised a
// fence.
func (g *admitStep) runShared(ctx context.Context, tx GuardedTx, run Runner) error {
	first, skipped := tx, false
	first.skipsCall = func() bool {
		skipped = g.hasRaised()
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

// hasRaised reports whether the row of a name lacked our token.
func (g *admitStep) hasRaised() bool {
	return slices.ContainsFunc(g.admissions, func(a admission) bool {
		_, version := a.row()
		return version != ownToken
	})
}
