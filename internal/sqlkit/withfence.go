package sqlkit

import (
	"errors"
	"fmt"
	"time"
)

// ErrCommitUnknown is the ErrCommitUnknown of every SQL backend.
var ErrCommitUnknown = errors.New("fencelock: the outcome of the commit is unknown")

// ErrTxEnded is mysql.ErrTxEnded, which package groupcommit must know without importing a driver.
var ErrTxEnded = errors.New("fencelock: the transaction ended before the function returned, " +
	"and what it wrote until then may be committed; run no DDL, LOCK TABLES or COMMIT in it, " +
	"and return the error of a deadlock")

// ErrLeased is the error of TxLock for a name that has a lease. It is not ErrHeld, after which
// callers go on: this transaction has locked the row of that lease, and must roll back.
var ErrLeased = errors.New("the name has a lease, for which TxLock cannot wait; roll back, " +
	"and use WithTxLock, or WithFence if the lease is yours")

// DefaultIdleTimeout is how long a transaction of WithFence may be idle before the server ends it.
const DefaultIdleTimeout = 10 * time.Second

// Outdated replaces answer, the error of WithFence's function, if the admission could not be kept.
// It quotes answer but does not match it, because the caller must not act on it.
func Outdated(answer, cause error) error {
	return fmt.Errorf("the function has failed with %q, "+
		"but what it has read may be out of date: %w", answer.Error(), cause)
}
