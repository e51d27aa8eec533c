package kube_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/cas"
	"github.com/fencelock/fencelock/internal/test/testcas"
	"github.com/fencelock/fencelock/internal/test/testlock"
)

func TestJobWithMinHoldRunsEveryPeriod(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	for kind, opts := range map[string][]fencelock.Option{"default": nil, "LocalExpiry": {cas.LocalExpiry()}} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			s := newSpace(t)
			testcas.RunEveryPeriod(t, s.known("job"), testcas.MinHoldGap+time.Second, func() *cas.Locker { return s.open(nil, opts...) })
		})
	}
}

func TestNewLabelDoesNotStartMinHoldAgain(t *testing.T) {
	t.Parallel()
	s := newSpace(t)
	path := s.leases() + "/" + s.known("a")
	heldAfter := func(patch string) bool {
		s.Must("PATCH", path, patch)
		status, err := s.open(nil).Status(t.Context(), "a")
		require.NoError(t, err)
		return status.Held
	}
	// This backdates our last write. For the label, the server adds an entry with the present time.
	const yearsLater = `{"metadata":{"labels":{"version":"2"},"managedFields":[{
		"manager":"fencelock","operation":"Update","time":"2020-01-01T00:00:00Z",
		"apiVersion":"coordination.k8s.io/v1","fieldsType":"FieldsV1",
		"fieldsV1":{"f:spec":{"f:renewTime":{}}}}]}}`

	lock := testlock.Acquire(t, s.open(nil), "a", fencelock.MinHold(time.Hour), fencelock.TTL(time.Hour))
	require.True(t, heldAfter(yearsLater), "for a holder, the latest write of anybody counts")
	testlock.Release(t, lock)
	require.True(t, heldAfter(`{"metadata":{"labels":{"version":"3"}}}`), "the MinHold is not over")
	require.False(t, heldAfter(yearsLater))
}

// A deployment, such as one by Helm, changes a label between two runs of a job.
func TestJobRunsAfterALabelHasChanged(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	const minHold = 3 * time.Second
	s := newSpace(t)
	testlock.Release(t, testlock.Acquire(t, s.open(nil), s.known("job"), fencelock.MinHold(minHold)))
	time.Sleep(minHold + testcas.MinHoldGap)
	s.Must("PATCH", s.leases()+"/job", `{"metadata":{"labels":{"version":"2"}}}`)
	_, err := s.open(nil).TryAcquire(t.Context(), "job")
	require.NoError(t, err)
}
