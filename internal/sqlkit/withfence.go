package sqlkit

import (
	"errors"
	"time"
)

// ErrCommitUnknown is the ErrCommitUnknown of every SQL backend.
var ErrCommitUnknown = errors.New("fencelock: the outcome of the commit is unknown")

// DefaultIdleTimeout is how long a transaction of WithFence may be idle before the server ends it.
const DefaultIdleTimeout = 10 * time.Second
