package gormlock

import (
	"database/sql"
	"errors"
	"fmt"

	"gorm.io/gorm"
)

// choose returns the function for the dialect of db, and the pool to give it.
func choose[F any](caller string, db *gorm.DB, forPostgres, forMySQL F) (F, *sql.DB, error) {
	var none F
	pool, err := poolOf(db)
	if err != nil {
		return none, nil, fmt.Errorf("fencelock: gormlock.%s: %w", caller, err)
	}
	switch db.Name() {
	case "postgres":
		return forPostgres, pool, nil
	case "mysql":
		return forMySQL, pool, nil
	}
	return none, nil, fmt.Errorf("fencelock: gormlock.%s: the dialect is %q, "+
		"but must be postgres or mysql, also in tests", caller, db.Name())
}

// poolOf returns the pool of gorm.Open. It does not follow a clause of dbresolver, which
// picks one of several sources at random, so each could have a holder.
func poolOf(db *gorm.DB) (*sql.DB, error) {
	if db == nil || db.Statement == nil {
		return nil, errors.New("the *gorm.DB is nil, or was not opened")
	}
	if db.Error != nil {
		return nil, db.Error
	}
	pool, err := unwrap(db.Statement.ConnPool)
	if err != nil {
		return nil, err
	}
	if opened, _ := unwrap(db.ConnPool); opened != pool {
		return nil, errors.New("the *gorm.DB was switched to another pool, as by dbresolver; " +
			"call gorm.Open for the primary that has the data, and pass that without such a clause")
	}
	return pool, nil
}

// unwrap is stricter than gorm.DB.DB, which also finds the pool behind a transaction or a wrapper.
func unwrap(pool gorm.ConnPool) (*sql.DB, error) {
	switch pool := pool.(type) {
	case *sql.DB:
		return pool, nil
	case *gorm.PreparedStmtDB:
		return unwrap(pool.ConnPool)
	case gorm.TxCommitter:
		return nil, errors.New("the *gorm.DB is a transaction, and ours would commit without it; " +
			"make this call the outer one, and give WithTxLocks or WithFences all the names")
	}
	return nil, fmt.Errorf("the ConnPool is a %T, which our transaction would bypass; "+
		"it must be a *sql.DB", pool)
}
