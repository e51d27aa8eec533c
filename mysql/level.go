package mysql

import (
	"cmp"
	"context"
	"database/sql"
	"errors"

	"github.com/fencelock/fencelock/internal/option"
)

// Under REPEATABLE READ, all reads of a transaction show the snapshot of its first read, which may
// be older than the lock. Only a read can tell us so. But that read takes the snapshot, and hides
// the commits for which the caller then waits with FOR UPDATE. So TxLock and Fence.Admit refuse
// that level.
//
// The server shows an ordinary user only the level of the session, and not one that BeginTx has
// chosen. We have to take the caller's word for that, so both calls still check the snapshot.

var errRepeatableRead = errors.New("the transaction may be at REPEATABLE READ, where a job can " +
	"miss a commit; make both of these changes: " +
	"(1) begin it with BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelReadCommitted}), and " +
	"(2) pass mysql.Isolation(sql.LevelReadCommitted) to TxLock or NewFence, which only declares " +
	"the level; inside WithFence or WithTxLock, pass that option to the outer call instead")

// levelSQL returns what [levelSetting] has noted, or else 0, and the level of the session. MariaDB
// before 11.1 calls that variable tx_isolation. For the other servers, that name is only an alias.
const levelSQL = `SELECT COALESCE(@fencelock_level, 0), @@session.
 /*M!110100 transaction_isolation AS */ /*!80000 transaction_isolation AS */ tx_isolation LIMIT 1`

var levelsByName = map[string]sql.IsolationLevel{
	"READ-UNCOMMITTED": sql.LevelReadUncommitted,
	"READ-COMMITTED":   sql.LevelReadCommitted,
	"REPEATABLE-READ":  sql.LevelRepeatableRead,
	"SERIALIZABLE":     sql.LevelSerializable,
}

func levelOf(set option.Set) sql.IsolationLevel {
	level, _ := set.Own(isolationKey)
	return level
}

// levelSetting tells TxLock and Admit the level of the WithFence or WithTxLock around them.
func levelSetting(level sql.IsolationLevel) setting {
	return setting{name: "level", value: int64(level), own: true}
}

// requireFreshReads fails unless each read of tx shows the latest commits. It asks the server only
// if the caller has declared no level.
func requireFreshReads(ctx context.Context, tx inTx, level sql.IsolationLevel) error {
	if level == sql.LevelDefault {
		var session string
		if err := tx.row(ctx, levelSQL, &level, &session); err != nil {
			return err
		}
		level = cmp.Or(level, levelsByName[session])
	}
	if level == sql.LevelReadUncommitted || level == sql.LevelReadCommitted || level == sql.LevelSerializable {
		return nil
	}
	return errRepeatableRead
}
