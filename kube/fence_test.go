package kube_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/cas"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/kube"
	"github.com/fencelock/fencelock/locktest"
)

const tokenKey = "fencelock.github.io/token"

// newFenceSpace has the ConfigMap "plan". The user has only the verbs that a fence needs.
func newFenceSpace(t *testing.T) (s space, plan string) {
	s = newSpace(t, "coordination.k8s.io", `""`, "leases", "configmaps", "get, create, patch, watch", "get, patch")
	s.Must("POST", s.configMaps(), "{metadata: {name: plan, annotations: {team: shop}}, data: {by: nobody}}")
	return s, s.configMaps() + "/plan"
}

func (s space) fence(intercept interceptor) *kube.Fence {
	f, err := kube.NewFence(s.client(intercept), s.URL(), s.configMaps())
	require.NoError(s.t, err)
	return f
}

// creating gives each name of the suite a ConfigMap.
type creating struct {
	space
	fence   *kube.Fence
	created *sync.Map
}

func (c creating) Admit(ctx context.Context, name string, t fencelock.Token) error {
	once, _ := c.created.LoadOrStore(name, new(sync.Once))
	once.(*sync.Once).Do(func() { c.Must("POST", c.configMaps(), "metadata: {name: "+cas.SafeName(name)+"}") })
	err := c.fence.Admit(ctx, cas.SafeName(name), t)
	if stale, ok := errors.AsType[*fencelock.StaleError](err); ok && stale.Name == cas.SafeName(name) {
		stale.Name = name
	}
	return err
}

func TestFenceConformance(t *testing.T) {
	t.Parallel()
	s, _ := newFenceSpace(t)
	created := new(sync.Map)
	locktest.RunFence(t, func(testing.TB) fencelock.Fence { return creating{s, s.fence(nil), created} })
}

func TestUpdateHeldBackAfterItsStampIsRefused(t *testing.T) {
	t.Parallel()
	s, plan := newFenceSpace(t)
	late := s.get(plan)
	require.NoError(t, kube.Stamp(late, 1))
	late.Data["by"] = "1"

	require.NoError(t, s.fence(nil).Admit(t.Context(), "plan", 2))
	require.Equal(t, http.StatusConflict, s.update(plan, late))
	again := s.get(plan)
	require.Equal(t, &fencelock.StaleError{Name: "plan", Have: 1, Want: 2}, kube.Stamp(again, 1))
	require.Equal(t, "nobody", again.Data["by"])

	cached := again.GetAnnotations()
	require.NoError(t, kube.Stamp(again, 3))
	require.Equal(t, "2", cached[tokenKey])
	require.Equal(t, http.StatusOK, s.update(plan, again))
	require.Equal(t, map[string]string{"team": "shop", tokenKey: "3"}, s.get(plan).GetAnnotations())
}

func TestConditionalPatchAndDeleteAreFenced(t *testing.T) {
	t.Parallel()
	for method, body := range map[string]string{
		"PATCH":  `{"metadata":{"resourceVersion":%q},"data":{"by":"a holder"}}`,
		"DELETE": `{"preconditions":{"resourceVersion":%q}}`,
	} {
		s, plan := newFenceSpace(t)
		late := s.get(plan)
		require.NoError(t, kube.Stamp(late, 1))
		require.NoError(t, s.fence(nil).Admit(t.Context(), "plan", 2))
		code, text := s.Do(method, plan, fmt.Sprintf(body, late.GetResourceVersion()))
		require.Equal(t, http.StatusConflict, code, text)

		current := s.get(plan)
		require.Equal(t, "nobody", current.Data["by"])
		require.ErrorIs(t, kube.Stamp(current, 1), fencelock.ErrStale)
		require.NoError(t, kube.Stamp(current, 2))
		s.Must(method, plan, fmt.Sprintf(body, current.GetResourceVersion()))
	}
}

func TestAdmitHeldBackAfterItsCheckDoesNotLowerTheToken(t *testing.T) {
	t.Parallel()
	s, plan := newFenceSpace(t)
	err := s.fence(func(req *http.Request, server http.RoundTripper) (*http.Response, error) {
		if req.Method == http.MethodPatch {
			require.NoError(t, s.fence(nil).Admit(t.Context(), "plan", 2))
		}
		return server.RoundTrip(req)
	}).Admit(t.Context(), "plan", 1)
	require.ErrorIs(t, err, fencelock.ErrStale)
	require.Equal(t, "2", s.get(plan).GetAnnotations()[tokenKey])
}

func TestEndlessConflictsDoNotPassForAnAdmission(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	s, plan := newFenceSpace(t)
	err := s.fence(func(req *http.Request, server http.RoundTripper) (*http.Response, error) {
		if req.Method == http.MethodPatch {
			o := s.get(plan)
			o.SetAnnotations(map[string]string{"changed-after": o.GetResourceVersion()})
			require.Equal(t, http.StatusOK, s.update(plan, o))
		}
		return server.RoundTrip(req)
	}).Admit(t.Context(), "plan", 1)
	require.ErrorContains(t, err, "others changed the object")
}

func TestStatusOfCustomResourceIsFencedOnlyAfterAdmit(t *testing.T) {
	t.Parallel()
	s := space{Kube: testserver.SharedKube(t), t: t}
	s.name = s.NewNamespace()
	s.Must("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", fmt.Sprintf(`
metadata: {name: plans.%[1]s.example}
spec:
  group: %[1]s.example
  scope: Namespaced
  names: {plural: plans, kind: Plan}
  versions:
    - {name: v1, served: true, storage: true, subresources: {status: {}},
       schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}`, s.name))
	plans := fmt.Sprintf("/apis/%[1]s.example/v1/namespaces/%[1]s/plans", s.name)
	testlock.Eventually(t, func() bool {
		code, _ := s.Do("POST", plans, "{apiVersion: "+s.name+".example/v1, kind: Plan, metadata: {name: a}, spec: {leaseDurationSeconds: [x]}}")
		return code == http.StatusCreated
	}, "the resource exists")

	o := s.get(plans + "/a")
	o.Status = map[string]string{"by": "2"}
	require.NoError(t, kube.Stamp(o, 2))
	require.Equal(t, http.StatusOK, s.update(plans+"/a/status", o))
	late := s.get(plans + "/a")
	require.NoError(t, kube.Stamp(late, 1), "the status update has discarded the stamp")

	fence, err := kube.NewFence(s.Client(t, testserver.KubeAdmin), s.URL(), plans)
	require.NoError(t, err)
	require.NoError(t, fence.Admit(t.Context(), "a", 2))
	require.Equal(t, http.StatusConflict, s.update(plans+"/a/status", late))
	require.ErrorIs(t, kube.Stamp(s.get(plans+"/a"), 1), fencelock.ErrStale)
}

func TestPolicyOfThePageRefusesUnconditionalPatches(t *testing.T) {
	t.Parallel()
	s, plan := newFenceSpace(t)
	patch := func(token, dryRun string) (int, string) {
		return s.Do("PATCH", plan+dryRun, `{"metadata":{"annotations":{"`+tokenKey+`":`+token+`}}}`)
	}
	require.NoError(t, s.fence(nil).Admit(t.Context(), "plan", 10))
	code, _ := patch(`"9"`, "?dryRun=All")
	require.Equal(t, http.StatusOK, code, "without the policy")

	const admission = "/apis/admissionregistration.k8s.io/v1/"
	own := strings.NewReplacer(": fencelock\n", ": "+s.name+"\n")
	onlyHere := "  matchResources: {namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: " + s.name + "}}}\n"
	s.Must("POST", admission+"validatingadmissionpolicies", own.Replace(manifest(t, "ValidatingAdmissionPolicy")))
	s.Must("POST", admission+"validatingadmissionpolicybindings", own.Replace(manifest(t, "ValidatingAdmissionPolicyBinding"))+onlyHere)
	testlock.Eventually(t, func() bool {
		_, text := patch(`"9"`, "?dryRun=All")
		return strings.Contains(text, "the fencing token is stale")
	}, "the policy refuses a lower token")
	for _, token := range []string{`"10"`, `"9223372036854775807"`, "null", `"1"`} {
		code, text := patch(token, "")
		require.Equal(t, http.StatusOK, code, text)
	}
	s.Must("POST", s.configMaps(), "metadata: {name: other}")
	s.Must("PATCH", s.configMaps()+"/other", `{"data":{"has":"no annotations"}}`)
}

func TestFenceRefusesBadInput(t *testing.T) {
	t.Parallel()
	s, plan := newFenceSpace(t)
	fence := s.fence(nil)
	for _, name := range []string{"", "..", "../secrets/a", "a%2F"} {
		require.ErrorContains(t, fence.Admit(t.Context(), name, 1), "no Kubernetes object can have this name")
	}
	require.ErrorContains(t, fence.Admit(t.Context(), "plan?x", 1), `configmaps "plan?x" not found`)
	require.ErrorContains(t, kube.Stamp(nil, 1), "nil")
	require.ErrorContains(t, kube.Stamp(new(object), 1), "no resourceVersion")
	require.ErrorContains(t, kube.Stamp(s.get(plan), 0), "tokens are positive")

	s.Must("PATCH", plan, `{"metadata":{"annotations":{"`+tokenKey+`":"1e9"}}}`)
	require.ErrorContains(t, fence.Admit(t.Context(), "plan", 1), "not a token")
	require.ErrorContains(t, kube.Stamp(s.get(plan), 1), "not a token")
}
