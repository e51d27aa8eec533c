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
	case refusedToWait(err):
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

// lockCounter keeps leases from beginning, issues the token of the transaction, and shuts the
// former holders of the name out.
func (l nameLock) lockCounter(ctx context.Context) (fencelock.Token, error) {
	token, err := l.issue(ctx, lockCounterSQL)
	if err != nil {
		return 0, err
	}
	if token == 0 {
		return l.shutOutLockers(ctx)
	}
	return token, l.outdateTokens(ctx)
}

// lockCounterAndFence is lockCounter for a lockStep, which may already have raised the counter.
func (l nameLock) lockCounterAndFence(ctx context.Context) error {
	if l.raised {
		return l.outdateTokens(ctx)
	}
	_, err := l.lockCounter(ctx)
	return err
}

// outdateTokens shuts out the holders whose lock is on another backend.
func (l nameLock) outdateTokens(ctx context.Context) error {
	_, err := l.exec(ctx, outdateTokensSQL)
	return err
}

// fenceIsLocked reports whether another transaction has the fence record of the name. After an
// error, it reports false.
func (l nameLock) fenceIsLocked(ctx context.Context) bool {
	if _, err := l.exec(ctx, openFencesSQL); err != nil {
		return false
	}
	return refusedToWait(l.tx.row(ctx, l.tables.text(tryFenceSQL, l.values), new(int)))
}

// refusedToWait reports whether NOWAIT has met a lock. On MariaDB, that may be the lock of a table.
func refusedToWait(err error) bool { return number(err) == errNoWait || number(err) == errLockWait }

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
