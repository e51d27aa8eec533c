package pgstore

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/sqlkit"
)

// The caller of WithFence may act on an error of its function, such as "no rows". But the rollback
// has undone the admission. So a second transaction admits the tokens again, and we verify that no
// earlier holder has committed in between. Each commit of a holder writes a new version of the
// fence's row, so both admissions must have replaced the same version.
//
// The second transaction runs even if an earlier call has admitted the token. That call may have
// given up its wait for a synchronous standby, and only a later commit waits for it again.
//
// A savepoint would leave no gap, but would run every function in a subtransaction.

// RETURNING cannot see the row that an upsert has replaced, so a setting carries its version there.
// clearReplaced and noteReplaced are conditions that are always true. The first comes before the
// upsert, and the second into the WHERE of its DO UPDATE, where $3 is the token.
const (
	clearReplaced Statement = `set_config('fencelock.replaced', '', true) = ''`
	noteReplaced  Statement = `set_config('fencelock.replaced',
		CASE f.claimed WHEN $3::bigint THEN '` + ownToken + `' ELSE f.xmin::text END, true) <> ''`
	replacedColumn Statement = `concat(tableoid, ' ', current_setting('fencelock.replaced', true))`
)

// ownToken stands for every version that has our token. Earlier holders cannot replace any of them.
const ownToken = "own"

// hasCommitted returns whether the transaction with the ID $1 has committed.
const hasCommitted Statement = `SELECT (pg_xact_status($1::text::xid8) = 'committed') IS TRUE`

// admission is the result of a statement that has admitted a token.
type admission struct {
	txID     string
	replaced string // see [replacedColumn]
}

// row returns the ID of the table, and the version of the row that the admission has replaced. The
// version is empty if the name was new.
func (a admission) row() (table, version string) {
	table, version, _ = strings.Cut(a.replaced, " ")
	return table, version
}

// noteRaises tells overlapping calls with the same token what the admissions have replaced, because
// the row no longer shows that after a commit. The transaction must still have its rows locked.
func (g *admitStep) noteRaises() {
	for i, a := range g.admissions {
		if table, version := a.row(); version != ownToken {
			g.turns[i].NoteRaise(table, sqlkit.Raise{TxID: a.txID, Replaced: version})
		}
	}
}

// unbroken reports whether no earlier holder of name i has committed since the admission first.
func (g *admitStep) unbroken(ctx context.Context, tx Querier, i int, first admission) (bool, error) {
	table, version := first.row()
	nowTable, nowVersion := g.admissions[i].row()
	if nowTable != table || nowVersion != ownToken || version == ownToken {
		return g.admissions[i].replaced == first.replaced, nil
	}
	// Another call has committed our token. We know what that has replaced only if it used our pool.
	raise, committed := g.turns[i].LastRaise(table), false
	if raise.TxID == first.txID || raise.Replaced != version {
		return false, nil
	}
	err := QueryRow(ctx, tx, string(hasCommitted), []any{raise.TxID}, &committed)
	return committed, err
}

// readmitStep is the only step of the second transaction.
type readmitStep struct {
	admitStep
	first     []admission // those of the transaction that was rolled back
	overtaken bool        // an earlier holder may have committed in between
}

func (r *readmitStep) enter(ctx context.Context, tx Querier) (id string, err error) {
	if err = r.admitInTurn(ctx, tx); err != nil {
		return "", err
	}
	return r.verify(ctx, tx)
}

func (r *readmitStep) beginAndEnter(ctx context.Context, c Batcher, begin string) (id string, err error) {
	if err = r.admitInBatch(ctx, c, begin); err != nil {
		return "", err
	}
	return r.verify(ctx, c)
}

// verify lets the transaction commit even if it was overtaken, so that a repeated call cannot be.
func (r *readmitStep) verify(ctx context.Context, tx Querier) (id string, err error) {
	r.noteRaises()
	for i, first := range r.first {
		unbroken, failure := r.unbroken(ctx, tx, i, first)
		if failure != nil {
			return "", r.Failed(ctx, "verify", failure)
		}
		r.overtaken = r.overtaken || !unbroken
	}
	return r.admissions[0].txID, nil
}

var errOvertaken = errors.New("another transaction has committed since then; " +
	"earlier holders are refused from now on, so call again")

// readmit returns answer, which is the error of the function, if no earlier holder can outdate it.
func (g *admitStep) readmit(ctx context.Context, run Runner, answer error) error {
	limited, cancel := context.WithTimeout(ctx, AdmitWait+g.fence.idle+rollbackWait)
	defer cancel()
	tx := g.GuardedTx
	tx.AdmitOnly, tx.fence.Strict = true, false
	step := &readmitStep{GuardedTx: tx, claims: g.claims, turns: g.turns, first: g.admissions}
	err := run(limited, tx.guardedBy(step))
	switch {
	case err == nil && !step.overtaken:
		return answer
	case errors.Is(err, fencelock.ErrStale) && len(g.claims) == 1: // the caller can write no more
		return answer
	case err == nil:
		err = errOvertaken
	default: // only its text, because ErrStale and ErrCommitUnknown would mislead the caller
		err = withContext(ctx, errors.New(err.Error()))
	}
	return fmt.Errorf("fencelock: %s %q: %w", g.function, g.subject, sqlkit.Outdated(answer, err))
}

// isAnswer reports whether a caller may draw conclusions about the data from err, the error of the
// function. broken says that the rollback has failed.
func isAnswer(ctx context.Context, err error, broken bool) bool {
	if ctx.Err() != nil || IsConflict(err) {
		return false
	}
	reportsBreak := isDisconnect(err) || isFatal(err) ||
		errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
	return !broken || !reportsBreak
}
