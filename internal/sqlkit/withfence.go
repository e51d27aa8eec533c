package sqlkit

import (
	"errors"
	"time"
)

// ErrCommitUnknown is the ErrCommitUnknown of every SQL backend.
var ErrCommitUnknown = errors.New("fencelock: the outcome of the commit is unknown")

// ErrTxEnded is mysql.ErrTxEnded, which package groupcommit must know without importing a driver.
var ErrTxEnded = errors.New("fencelock: the transaction ended before the function returned, " +
	"and what it wrote until then may be committed; run no DDL, LOCK TABLES or COMMIT in it, " +
	"and return the error of a deadlock")

// DefaultIdleTimeout is how long a transaction of WithFence may be idle before the server ends it.
const DefaultIdleTimeout = 10 * time.Second
