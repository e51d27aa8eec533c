package kube_test

import (
	"errors"
	"net/http"
	"regexp"
	"strings"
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

// check first makes the names of the trial known, which spares it the first wait.
func (s space) check(l *cas.Locker) testlock.Findings {
	s.t.Helper()
	for _, name := range []string{"fencelock-check/0", "fencelock-check/0/trial"} {
		if code, _ := s.Do("GET", s.leases()+"/"+cas.SafeName(name), ""); code == http.StatusNotFound {
			s.known(cas.SafeName(name))
		}
	}
	return testlock.Check(s.t, l)
}

func TestCheckPassesWithTheRoleOfThePage(t *testing.T) {
	t.Parallel()
	s := newSpace(t)
	s.Must("POST", s.leases(), "{metadata: {name: of-others}, spec: {}}")
	found := s.check(s.open(nil))
	require.Len(t, found, 3, "%q", found)
	found.RequireOnly(t)
	require.Equal(t, 2, strings.Count(s.Must("GET", s.leases(), ""), `"name":"fencelock-check`))
}

func TestCheckNamesEachMissingVerb(t *testing.T) {
	t.Parallel()
	for verb, granted := range map[string]string{
		"get": "create, patch, watch", "create": "get, patch, watch", "patch": "get, create, watch", "watch": "get, create, patch",
	} {
		t.Run(verb, func(t *testing.T) {
			if verb == "watch" && testing.Short() {
				t.Skip("long: make test-long runs it")
			}
			t.Parallel()
			// newSpace waits for the right to get something.
			s := newSpace(t, "verbs: [get, create, patch, watch]",
				"verbs: ["+granted+"]\n"+`  - {apiGroups: [""], resources: [configmaps], verbs: [get]}`)
			found := s.check(s.open(nil))
			if verb == "watch" {
				found.RequireOnly(t, "warning wake-up")
				found.Require(t, "wake-up", fencelock.LevelWarning, "verbs: [watch]")
				return
			}
			found.RequireOnly(t, "unknown trial", "failure rights")
			found.Require(t, "rights", fencelock.LevelFailure, "verbs: ["+verb+"]")
		})
	}
}

func TestCheckSaysWhatARoleWithResourceNamesMustGrant(t *testing.T) {
	t.Parallel()
	s := newSpace(t, "verbs: [get, create, patch, watch]", "verbs: [get, patch, watch]\n    resourceNames: [none, nightly]")
	l := s.open(nil)
	testlock.Cycle(t, l, s.known("nightly"))
	found := s.check(l)
	found.RequireOnly(t, "unknown trial", "failure rights")
	_, narrow, _ := strings.Cut(found.Require(t, "rights", fencelock.LevelFailure, "the check's own names are forbidden").Fix, "resourceNames, ")

	rbac := "/apis/rbac.authorization.k8s.io/v1/namespaces/" + s.name
	s.Must("POST", rbac+"/roles", "{metadata: {name: fix}, rules: ["+strings.Join(regexp.MustCompile(`{.*?}`).FindAllString(narrow, -1), ",")+"]}")
	s.Must("POST", rbac+"/rolebindings",
		"{metadata: {name: fix}, roleRef: {kind: Role, name: fix}, subjects: [{kind: User, name: "+testserver.KubeUser+"}]}")
	require.Eventually(t, func() bool { found = s.check(l); return found.Levels()["trial"] == fencelock.LevelOK },
		2*time.Minute, 5*time.Millisecond, "the fix applies") // as long as one check may take
	found.RequireOnly(t, "unknown expiry") // it may not watch all Leases
	testlock.Cycle(t, l, "nightly")
	_, err := l.TryAcquire(t.Context(), s.known("of-others"))
	require.ErrorIs(t, err, cas.ErrDenied)
}

func TestCheckRepeatsTheTrialAfterAnErrorOfTheServer(t *testing.T) {
	t.Parallel()
	s := newSpace(t)
	var failed atomic.Bool
	s.check(s.open(func(req *http.Request, server http.RoundTripper) (*http.Response, error) {
		if strings.Contains(req.URL.Path, "0-trial") && !failed.Swap(true) {
			return reply(http.StatusInternalServerError, `{"message":"etcdserver: leader changed"}`)
		}
		return server.RoundTrip(req)
	})).RequireOnly(t)
	require.True(t, failed.Load())
}

func TestCheckReportsAMissingNamespaceAndAWrongToken(t *testing.T) {
	t.Parallel()
	s := newSpace(t)
	l, err := kube.New(s.Client(t, testserver.KubeAdmin), s.URL(), "missing")
	found := s.check(testlock.Open(t, l, err))
	found.RequireOnly(t, "unknown trial", "failure rights")
	require.NotContains(t, found.Require(t, "rights", fencelock.LevelFailure, `namespaces "missing" not found`).Fix, "Role")

	l, err = kube.New(s.Client(t, "wrong"), s.URL(), s.name)
	_, err = testlock.Open(t, l, err).Check(t.Context())
	require.ErrorContains(t, err, "401 Unauthorized")
}

func TestCheckFindsALeaseWithoutManagedFields(t *testing.T) {
	t.Parallel()
	s := newSpace(t)
	path, l := s.leases()+"/"+s.known("nightly"), s.open(nil)
	require.NotContains(t, s.Must("PATCH", path, `{"metadata":{"managedFields":[{}]}}`), "managedFields")
	s.check(l).Require(t, "expiry", fencelock.LevelWarning, ": nightly")

	testlock.Cycle(t, l, "nightly") // the fix
	require.Regexp(t, `"manager": ?"fencelock",[^}]*"time"`, s.Must("GET", path, ""))
}

func TestCheckDoesNotTrustAWatchThatFails(t *testing.T) {
	t.Parallel()
	s := newSpace(t)
	s.check(s.open(func(req *http.Request, server http.RoundTripper) (*http.Response, error) {
		if req.URL.Query().Has("timeoutSeconds") {
			return reply(http.StatusOK, `{"type":"ERROR","object":{"code":504}}`)
		}
		return server.RoundTrip(req)
	})).RequireOnly(t, "unknown expiry")
}

func TestListSaysWhatToUse(t *testing.T) {
	l, err := kube.New(new(http.Client), "127.0.0.1", "shop")
	var errs []error
	for _, listErr := range testlock.Open(t, l, err).List(t.Context(), "") {
		errs = append(errs, listErr)
	}
	require.Len(t, errs, 1)
	require.ErrorIs(t, errs[0], errors.ErrUnsupported)
	require.ErrorContains(t, errs[0], "kubectl get leases")
}
