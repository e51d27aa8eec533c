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
//
// The function may have left a goroutine behind that still writes through its sql.Tx. So nothing may
// come between our rollback and our commit. Later writes begin a new transaction, because autocommit
// is off, and guardedTx.run rolls that back.

// failed returns fnErr once the admissions are committed.
func (g admitStep) failed(ctx context.Context, tx openTx, fnErr error) error {
	if ctx.Err() != nil {
		return fnErr
	}
	// fnErr may only look like a deadlock, or be about another connection. So the savepoint decides.
	err := tx.conn.execAlone(ctx, g.keepAdmissionsSQL(tx.mark))
	if err == nil || serverRolledBack(ctx, tx.inTx, fnErr) {
		return fnErr
	}
	// Without a connection, only the sql.Tx knows whether the function has called its Commit.
	if _, txErr := tx.exec(ctx, "DO 0"); errors.Is(txErr, sql.ErrTxDone) {
		err = txErr
	}
	return g.admissionLost(ctx, fnErr, err)
}

// keepAdmissionsSQL returns the statements that commit only the admissions. A strict token has then
// not written.
func (g admitStep) keepAdmissionsSQL(mark savepoint) []string {
	statements := mark.backToAdmissionsSQL()
	if g.strict() {
		for _, c := range g.claims {
			v := values{key: sqlkit.KeyOf(g.options.Prefix + c.Name), token: c.Token}
			statements = append(statements, g.tables.text(unwriteSQL, v))
		}
	}
	return append(statements, "COMMIT") // what sql.Tx would send, so every proxy knows it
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
		return g.wrap(sqlkit.ExplainBrokenTx(fnErr))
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
		number(err) != errBigPacket && !errors.Is(err, context.Canceled) && !errors.Is(err, context.DeadlineExceeded)
}
