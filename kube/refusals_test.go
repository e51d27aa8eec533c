package kube_test

import (
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/cas"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/kube"
)

const noSpace = "etcdserver: mvcc: database space exceeded"

// refusesWrites answers all writes with an error while on is set.
func refusesWrites(on *atomic.Bool, code int, message string) interceptor {
	return func(req *http.Request, server http.RoundTripper) (*http.Response, error) {
		if on.Load() && req.Method != http.MethodGet {
			return reply(code, `{"kind":"Status","message":"`+message+`"}`)
		}
		return server.RoundTrip(req)
	}
}

func TestFenceReportsMissingPermissionOrNamespace(t *testing.T) {
	t.Parallel()
	for granted, missing := range map[string]string{"get": "patch", "patch": "get"} {
		s := newSpace(t, "verbs: [get, create, patch, watch]",
			`verbs: [get]`+"\n"+`  - {apiGroups: [""], resources: [configmaps], verbs: [`+granted+`]}`)
		s.Must("POST", s.configMaps(), "metadata: {name: plan}")
		err := s.fence(nil).Admit(t.Context(), "plan", 1)
		require.ErrorIs(t, err, cas.ErrDenied)
		require.ErrorContains(t, err, "cannot "+missing+` resource "configmaps"`)
	}

	server := testserver.SharedKube(t)
	fence, err := kube.NewFence(server.Client(t, testserver.KubeAdmin), server.URL(), "/api/v1/namespaces/missing/configmaps")
	require.NoError(t, err)
	require.ErrorContains(t, fence.Admit(t.Context(), "plan", 1), "404 Not Found")
}

func TestFenceKeepsItsTokenOnAThrottledOrFullServer(t *testing.T) {
	t.Parallel()
	s, plan := newFenceSpace(t)
	require.NoError(t, s.fence(nil).Admit(t.Context(), "plan", 1))
	var on atomic.Bool
	on.Store(true)
	for code, message := range map[int]string{429: "too many requests", 500: noSpace, 507: noSpace} {
		err := s.fence(refusesWrites(&on, code, message)).Admit(t.Context(), "plan", 2)
		require.ErrorContains(t, err, message)
		require.NotErrorIs(t, err, fencelock.ErrStale)
		if code == http.StatusTooManyRequests {
			require.ErrorIs(t, err, cas.ErrThrottled)
		}
		require.Equal(t, "1", s.get(plan).GetAnnotations()[tokenKey])
	}
}

func TestFullServerGrantsNothingAndLosesNoLock(t *testing.T) {
	t.Parallel()
	for _, code := range []int{http.StatusInternalServerError, http.StatusInsufficientStorage} {
		s := newSpace(t)
		var full atomic.Bool
		l := s.open(refusesWrites(&full, code, noSpace), fencelock.TTL(time.Hour))
		held := testlock.Acquire(t, l, s.known("held"))
		full.Store(true)
		for _, name := range []string{"new", s.known("free")} {
			_, err := l.Acquire(testlock.Long(t), name)
			require.ErrorContains(t, err, noSpace)
			require.NotErrorIs(t, err, fencelock.ErrHeld)
		}
		full.Store(false)
		testlock.Release(t, held)
		testlock.Cycle(t, l, "free")
	}
}
