package pgstore

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/option"
	"github.com/fencelock/fencelock/internal/sqllease"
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

// takenOver is a table in which somebody else has the lease by now.
type takenOver struct{ sqllease.Table }

func (takenOver) IsClosed(error) bool                                     { return false }
func (takenOver) Release(context.Context, sqllease.Attempt) (bool, error) { return false, nil }
func (takenOver) Read(context.Context, []sqllease.Attempt) ([]sqllease.Row, error) {
	return []sqllease.Row{{Exists: true, Counter: 99, Owner: "other", Left: time.Hour}}, nil
}

func TestALeaseThatExpiresAfterItsBatchHasReadItIsNotReportedAsLost(t *testing.T) {
	leases := &Leases{Driver: sqllease.New(takenOver{}, nil, option.Set{})}
	for age, want := range map[time.Duration]error{0: fencelock.ErrLost, 2 * time.Hour: nil} {
		r := release{
			attempt: sqllease.Attempt{Request: lease.Request{Key: "a", Attempt: "1", TTL: time.Hour}},
			grant:   lease.Grant{First: 1, Last: 1, Since: time.Now().Add(-age), TTL: time.Hour},
			wasOurs: true,
		}
		got := errors.New("nothing was reported")
		r.report = func(err error) { got = err }
		leases.finish(t.Context(), r, stillOurs, answered)
		require.ErrorIs(t, got, want, age)
	}
}
