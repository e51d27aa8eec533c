package mysql

import (
	"context"
	"database/sql"
	"errors"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/sqlkit"
	"github.com/fencelock/fencelock/internal/sqllease"
)

// nameLock sends the statements of TxLock, or of a lockStep for one of its names.
type nameLock struct {
	tx     inTx
	tables tables
	name   string // without the prefix
	values values
	unread bool // see Fence

	raised bool // lockBoth has raised the counter, so no Locker has had the name
}

func newNameLock(tx inTx, t tables, prefix, name string) nameLock {
	key := prefix + name
	v := values{key: sqlkit.KeyOf(key), name: key, queueID: sqllease.TxQueueID, n: 1}
	return nameLock{tx: tx, tables: t, name: name, values: v}
}

// lockRow waits for the row that TxLock locks, or creates it.
func (l nameLock) lockRow(ctx context.Context) error {
	_, err := l.exec(ctx, lockRowSQL)
	return err
}

// tryRow locks that row if it exists, and does not wait for a holder.
func (l nameLock) tryRow(ctx context.Context) (found bool, err error) {
	if _, err = l.exec(ctx, openTablesSQL); err != nil {
		return false, err
	}
	switch err = l.tx.row(ctx, l.tables.text(tryRowSQL, l.values), new(int)); {
	case errors.Is(err, sql.ErrNoRows):
		return false, nil
	case number(err) == errNoWait || number(err) == errLockWait:
		return false, &sqlkit.Refusal{Obstacle: sqlkit.Locked, Held: l.name}
	}
	return err == nil, err
}

// createRow follows a try that has found no row.
func (l nameLock) createRow(ctx context.Context) error {
	err := l.lockRow(ctx)
	if number(err) == errLockWait {
		return &sqlkit.Refusal{Obstacle: sqlkit.Conflict, Cause: err} // the next try shows who was faster
	}
	return err
}

// lockCounter keeps leases from beginning, and issues the token of the transaction.
func (l nameLock) lockCounter(ctx context.Context) (fencelock.Token, error) {
	token, err := l.issue(ctx, lockCounterSQL)
	if err != nil || token != 0 {
		return token, err
	}
	return l.shutOutLockers(ctx)
}

// lockCounterAndFence is lockCounter that also shuts out the holders of other backends.
func (l nameLock) lockCounterAndFence(ctx context.Context) error {
	if !l.raised {
		token, err := l.issue(ctx, lockCounterSQL)
		if err != nil {
			return err
		}
		if token == 0 {
			_, err = l.shutOutLockers(ctx)
			return err
		}
	}
	_, err := l.exec(ctx, outdateTokensSQL)
	return err
}

// issue returns the token that a statement has issued, or 0.
func (l nameLock) issue(ctx context.Context, text statement) (fencelock.Token, error) {
	res, err := l.exec(ctx, text)
	if err != nil || res.value == 0 {
		return 0, err
	}
	_, last, err := blockOf(res.value)
	return last, err
}

// shutOutLockers refuses a live lease. A lock that has ended may still have a holder who does not
// know it, so we admit a token that is above that holder's whole block.
func (l nameLock) shutOutLockers(ctx context.Context) (fencelock.Token, error) {
	var leased bool
	if err := l.tx.row(ctx, l.tables.text(isLeasedSQL, l.values), &leased); err != nil {
		return 0, err
	}
	if leased {
		return 0, &sqlkit.Refusal{Obstacle: sqlkit.Leased, Held: l.name}
	}
	grant, err := l.tables.issueTokens(ctx, l.tx, l.values)
	if err != nil {
		return 0, err
	}
	l.values.token = grant.Last
	// Once we have written the fence's row, a later Admit cannot notice an old snapshot. So this
	// admission has to, unless the transaction has read nothing.
	fence := Fence{tx: l.tx, tables: l.tables, unread: l.unread}
	return grant.Last, fence.admit(ctx, l.name, l.values)
}

func (l nameLock) exec(ctx context.Context, text statement) (result, error) {
	return l.tx.exec(ctx, l.tables.text(text, l.values))
}
