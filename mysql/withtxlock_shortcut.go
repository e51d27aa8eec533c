package mysql

import (
	"context"

	"github.com/fencelock/fencelock/internal/sqlkit"
)

// This file lets a call with Wait lock the row and the counter of a known name in one statement.
// That saves a free name two round trips, and shortens the hold on a busy one by one.
//
// It is only for READ COMMITTED, where the binary log has the rows instead of the statement. A
// replica must not run the NOWAIT.

const (
	// lockBothSQL locks the row of a name if it exists, and then the counter. It raises or creates
	// the counter, unless a Locker has had the name. Its result says which.
	lockBothSQL statement = counterFromRow + raiseOrReport

	// tryBothSQL does the same, but fails at once if somebody else has the row.
	tryBothSQL statement = counterFromRow + ` NOWAIT` + raiseOrReport

	counterRaised, counterKept = 1, 2

	counterFromRow = `INSERT INTO $locks (lock_key, name, expires_at, token)
SELECT lock_key, name, ` + clock + `, ` + startToken + ` * LAST_INSERT_ID(1)
FROM $rows WHERE lock_key = $key LIMIT 1 FOR UPDATE`

	// A name that has never had a Locker has no queue that we would have to leave.
	raiseOrReport = `
ON DUPLICATE KEY UPDATE
 token = IF(` + neverHadLocker + ` AND $mayissue, ` + lastToken + `, token + LAST_INSERT_ID(2) - 2)`
)

// lockBoth sends lockBothSQL or tryBothSQL, and reports whether that has locked the row.
func lockBoth(ctx context.Context, l *nameLock, text statement) (found bool, err error) {
	res, err := l.exec(ctx, text)
	l.raised = res.rows > 0 && res.value == counterRaised
	return res.rows > 0 || res.value == counterKept, err
}

// tryBoth is nameLock.tryRow with the shortcut.
func tryBoth(ctx context.Context, l *nameLock) (found bool, err error) {
	found, err = lockBoth(ctx, l, tryBothSQL)
	switch number(err) {
	case errNoWait:
		return false, &sqlkit.Refusal{Obstacle: sqlkit.Locked, Held: l.name}
	case errLockWait:
		// MariaDB gives this error for the row, the counter and the tables alike. The attempt must
		// end in any case, because innodb_rollback_on_timeout may have freed its other names.
		if _, obstacle := l.tryRow(ctx); obstacle != nil {
			return false, obstacle
		}
		return false, &sqlkit.Refusal{Obstacle: sqlkit.Conflict, Cause: err}
	}
	return found, err
}
