package pgstore

import (
	"context"
	"errors"
)

// At its defaults, Pgpool-II sends reads to a standby again after a rollback to a savepoint. Package
// pg sees such a rollback, and steers the reads back to the primary. A *sql.Tx hides it from us. So
// before the first commit on a connection, we roll back to a savepoint and look where a read goes.
//
// database/sql has no place for the state of a connection, so a setting of the server's session
// remembers the result. Pgpool-II resets that session for each client.

// isUnprobed is an expression for whether the session lacks that setting. Pgpool-II balances no
// reads under SERIALIZABLE, so a probe there would say nothing about later transactions.
const isUnprobed Statement = `current_setting('fencelock.reads', true) IS DISTINCT FROM 'primary'
	AND current_setting('transaction_isolation') <> 'serializable'`

// onStandby calls no volatile function, which Pgpool-II would take for a write.
const onStandby Statement = `SELECT current_setting('in_hot_standby') = 'on'`

const markProbed Statement = `SELECT set_config('fencelock.reads', 'primary', false)`

var errStandbyReads = errors.New("a pooler can send the reads of this transaction to a standby, " +
	"which would lose updates; for Pgpool-II, " + pinReads)

// requirePrimary fails if a read in tx may have gone to a standby. It leaves a savepoint behind.
func requirePrimary(ctx context.Context, tx Querier) error {
	for _, statement := range []string{"SAVEPOINT fencelock", "ROLLBACK TO SAVEPOINT fencelock"} {
		if _, err := Run(ctx, tx, statement); err != nil {
			return err
		}
	}
	var standby bool
	if err := QueryRow(ctx, tx, string(onStandby), nil, &standby); err != nil {
		return err
	}
	if standby {
		return errStandbyReads
	}
	_, err := Run(ctx, tx, string(markProbed))
	return err
}
