package mysql

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/fencelock/fencelock/internal/sqlkit"
)

// The caller of WithFence may act on an error of its function, such as "no rows". So earlier
// holders must stay fenced out: we undo the function alone, and commit the admissions.

// failed returns fnErr once the admissions are committed.
func (g admitStep) failed(ctx context.Context, tx openTx, fnErr error) error {
	if ctx.Err() != nil || serverRolledBack(ctx, tx.inTx, fnErr) {
		return fnErr
	}
	err := g.undoFunction(ctx, tx.mark)
	if err == nil {
		_, err = tx.commit(fnErr)
	}
	if err == nil {
		return fnErr
	}
	return g.admissionLost(ctx, fnErr, err)
}

// undoFunction leaves only the admissions in the transaction. A strict token has then not written.
func (g admitStep) undoFunction(ctx context.Context, mark savepoint) error {
	if err := mark.rollBackToAdmissions(ctx); err != nil || !g.strict() {
		return err
	}
	for _, c := range g.claims {
		v := values{key: sqlkit.KeyOf(g.options.Prefix + c.Name), token: c.Token}
		if _, err := mark.tx.exec(ctx, g.tables.text(unwriteSQL, v)); err != nil {
			return err
		}
	}
	return nil
}

// admissionLost returns the error of the call if cause has kept failed from committing. It matches
// fnErr only if that says nothing about the data.
func (g admitStep) admissionLost(ctx context.Context, fnErr, cause error) error {
	ended := ctx.Err() == nil && (number(cause) == errNoSavepoint || errors.Is(cause, sql.ErrTxDone))
	switch {
	case ended && isAnswer(fnErr):
		return fmt.Errorf("%w; the function has failed with %q, but what it has read may be out of date",
			ErrTxEnded, fnErr.Error())
	case ended:
		return errors.Join(fnErr, ErrTxEnded)
	case ctx.Err() == nil && connectionBroken(cause) && saysConnectionEnded(fnErr):
		return g.wrap(explainBrokenTx(fnErr))
	case !isAnswer(fnErr):
		return fnErr
	case ctx.Err() != nil:
		return g.wrap(sqlkit.Outdated(fnErr, ctx.Err()))
	}
	// We keep only the text of cause, because two errors of the driver match if their numbers do.
	return g.wrap(sqlkit.Outdated(fnErr, errors.New(explainLostTx(cause).Error())))
}

// isAnswer reports whether an error of the function can say something about the data. The others
// say that a statement has not run to its end.
func isAnswer(err error) bool {
	return !isRetryable(err) && !isGroupConflict(err) && !isReadOnly(err) && !saysConnectionEnded(err) &&
		!errors.Is(err, context.Canceled) && !errors.Is(err, context.DeadlineExceeded)
}
