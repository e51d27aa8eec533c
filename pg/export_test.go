package pg

import (
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fencelock/fencelock/internal/pgstore"
)

// WithSlice sets how long a statement of a new Locker with session locks waits for a lock.
func WithSlice(l *Locker, d time.Duration) *Locker {
	l.driver.(*sessions).db.slice = d
	return l
}

// SetAdmitWait sets how long Admit waits for another transaction, and returns what undoes it.
func SetAdmitWait(d time.Duration) (undo func()) {
	before := pgstore.AdmitWait
	pgstore.AdmitWait = d
	return func() { pgstore.AdmitWait = before }
}

// OwnPool returns the pool that OpenLease has opened.
func OwnPool(l *Locker) *pgxpool.Pool { return l.own }
