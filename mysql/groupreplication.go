package mysql

import (
	"context"
	"database/sql"
	"runtime"
	"sync"
	"weak"
)

// groupPools has the answers of mayBeInGroup, by the weak.Pointer of the pool.
var groupPools sync.Map

// mayBeInGroup reports whether the server of db has the plugin of Group Replication, or does not
// say. The group's mode does not count, because it can change at any time. Until db has an answer,
// its calls ask through their transaction tx.
func mayBeInGroup(ctx context.Context, db *sql.DB, tx *sql.Tx) (bool, error) {
	key := weak.Make(db)
	if answer, known := groupPools.Load(key); known {
		return answer.(bool), nil
	}
	const mode = "group_replication_single_primary_mode"
	variables, err := showVariables(ctx, tx, mode, "version")
	if connectionBroken(err) {
		return false, err
	}
	if err != nil && !isLastingRefusal(err) {
		return true, nil // the next call asks again
	}
	// The version comes last. Without it, the server has refused, or sql_select_limit has cut the
	// list short.
	answer := variables[mode] != "" || variables["version"] == ""
	if _, known := groupPools.LoadOrStore(key, answer); !known {
		runtime.AddCleanup(db, func(gone weak.Pointer[sql.DB]) { groupPools.Delete(gone) }, key)
	}
	return answer, nil
}

// isLastingRefusal reports whether the account lacks a right, or the server or a proxy does not
// know the statement.
func isLastingRefusal(err error) bool {
	switch number(err) {
	case errTableDenied, errAccessDenied, errNoTable, errSyntax, errNotSupported:
		return true
	}
	return false
}
