package testcas

import (
	"time"

	"github.com/fencelock/fencelock/internal/casrecord"
)

// IsResidue reports whether a record still keeps others out. An owner alone does not: a store expires
// nothing, and a clean-up ends after the TTL. So if the store is too slow for that long, as on a busy
// machine, the record names its owner until the next grant, although the lock is free.
func IsResidue(record string, written time.Time) bool {
	rec, err := casrecord.Decode([]byte(record))
	return err != nil || rec.Owner != "" && time.Since(written) < rec.TTL
}
