package mysql

import (
	"context"
	"database/sql"
	"runtime"
	"strings"
	"sync"
	"weak"
)

// groupPools has a serverFacts for each pool that mayBeInGroup has asked, by its weak.Pointer.
var groupPools sync.Map

type serverFacts struct{ inGroup, mariaDB bool }

// isKnownMariaDB is false until mayBeInGroup has an answer for db.
func isKnownMariaDB(db *sql.DB) bool {
	facts, known := groupPools.Load(weak.Make(db))
	return known && facts.(serverFacts).mariaDB
}

// mayBeInGroup reports whether the server of db has the plugin of Group Replication, or does not
// say. The group's mode does not count, because it can change at any time. Until db has an answer,
// its calls ask through their transaction tx.
func mayBeInGroup(ctx context.Context, db *sql.DB, tx *sql.Tx) (bool, error) {
	key := weak.Make(db)
	if facts, known := groupPools.Load(key); known {
		return facts.(serverFacts).inGroup, nil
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
	facts := serverFacts{inGroup: answer, mariaDB: strings.Contains(variables["version"], "MariaDB")}
	if _, known := groupPools.LoadOrStore(key, facts); !known {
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
