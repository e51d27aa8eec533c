package pgstore

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/option"
)

// The engine repeats a release until the TTL is over, unless its error is marked as final.
func TestABatchOfReleasesStopsAtAClosedPool(t *testing.T) {
	rs := []lease.Request{
		{Key: "a", Attempt: "1", TTL: time.Hour},
		{Key: "b", Attempt: "2", TTL: time.Hour},
	}
	for cause, final := range map[error]bool{errPoolClosed: true, errNoReply: false} {
		leases := NewLeases(NewDB(scriptedPool{err: cause}, scriptedTables(t)), nil, option.Set{})
		errs := make([]error, len(rs))
		report := func(i int, err error) { errs[i] = err }
		leases.ReleaseAll(t.Context(), rs, make([]lease.Grant, len(rs)), report)
		for _, err := range errs {
			require.ErrorIs(t, err, cause)
			if final {
				require.Equal(t, lease.Final(err), err, "it has the mark already")
			} else {
				require.NotEqual(t, lease.Final(err), err, "the server may come back")
			}
		}
	}
}
