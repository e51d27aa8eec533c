package kube

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"

	"github.com/fencelock/fencelock/cas"
	"github.com/fencelock/fencelock/internal/checkup"
)

// probeName is a Lease that is only ever written in a dry run.
const probeName = "fencelock-check"

var _ checkup.Store = store{}

// Survey implements checkup.Store. It sends a real request for each verb, so it also sees what an
// admission policy or a quota refuses.
func (s store) Survey(ctx context.Context, trialKeys []string) (checkup.Report, error) {
	names := append([]string{probeName}, trialKeys...)
	return checkup.Survey{Refused: isRefusal, Questions: []checkup.Question{
		{ID: "rights", LookUp: "check again when the server is less busy",
			Ask: func(ctx context.Context) (checkup.Answer, error) { return s.checkRights(ctx, names) }},
		{ID: checkup.WakeUp, Ask: func(ctx context.Context) (checkup.Answer, error) { return s.checkWatch(ctx, names) }},
		{ID: "expiry", Ask: s.checkExpiry, LookUp: showManagedFields},
	}}.Run(ctx)
}

// Interrupted implements checkup.Store.
func (store) Interrupted(err error) bool {
	status, ok := errors.AsType[*statusError](err)
	return ok && status.code/100 == 5
}

// probe returns nil if the server would carry out a request.
func (s store) probe(ctx context.Context, method, path string, body []byte) error {
	resp, err := s.leases.send(ctx, method, path, body)
	switch {
	case err == nil:
		_ = resp.Body.Close()
	case errors.Is(err, cas.ErrConflict), method != http.MethodPost && isMissing(err, probeName):
		return nil
	}
	return err
}

func (s store) checkRights(ctx context.Context, names []string) (checkup.Answer, error) {
	const dryRun = asFencelock + "&dryRun=All"
	lease := []byte(`{"metadata":{"name":"` + probeName + `"}}`)
	var lacking []string
	var denial error
	for _, r := range []struct {
		verb, method, path string
		body               []byte
	}{
		{"get", http.MethodGet, "/" + probeName, nil},
		{"create", http.MethodPost, dryRun, lease},
		{"patch", http.MethodPatch, "/" + probeName + dryRun, lease},
	} {
		switch err := s.probe(ctx, r.method, r.path, r.body); {
		case err == nil:
		case lacksVerb(err, r.verb):
			lacking, denial = append(lacking, r.verb), err
		case isRefusal(err) && !errors.Is(err, cas.ErrThrottled):
			return checkup.Failure("the server refuses to "+r.verb+" the check's own Lease, so the trial cannot run: "+err.Error(),
				"remove the cause of this error, such as a wrong host or namespace, a quota or an admission policy").SkipTrial().EndSurvey(), nil
		default:
			return checkup.Answer{}, err
		}
	}
	if lacking != nil {
		return checkup.Forbidden(denial, roleFix(lacking, names)).SkipTrial().EndSurvey(), nil
	}
	return checkup.OK("may get, create and patch the check's own Lease"), nil
}

// checkWatch asks for one Lease, as a waiter does. A Role with resourceNames allows only that.
func (s store) checkWatch(ctx context.Context, names []string) (checkup.Answer, error) {
	switch err := s.probe(ctx, http.MethodGet, "?watch=1&resourceVersion=0&fieldSelector=metadata.name%3D"+probeName, nil); {
	case lacksVerb(err, "watch"):
		return checkup.Warning("cannot watch the check's own Leases, so waiters poll, and the check cannot look for managedFields: "+err.Error(),
			roleFix([]string{"watch"}, names)).EndSurvey(), nil
	case err != nil && !isRefusal(err):
		return checkup.Answer{}, err
	}
	return checkup.Answer{}, nil // the trial tells the rest
}

// lacksVerb knows the words of every authorizer.
func lacksVerb(err error, verb string) bool {
	return isRefusal(err) && strings.Contains(err.Error(), "cannot "+verb+" resource")
}

// roleFix grants the verbs for all Leases, or only for those with these names.
func roleFix(verbs, names []string) string {
	const rule = "{apiGroups: [coordination.k8s.io], resources: [leases], verbs: [%s]%s}"
	fix := "add this rule to the Role's manifest and apply it: " + fmt.Sprintf(rule, strings.Join(verbs, ", "), "") +
		". It covers every Lease in the namespace"
	if slices.Equal(verbs, []string{"create"}) {
		return fix
	}
	fix += ". If the Role limits them by resourceNames, add only " +
		fmt.Sprintf(rule, "get, patch, watch", ", resourceNames: ["+strings.Join(names, ", ")+"]")
	if slices.Contains(verbs, "create") { // resourceNames cannot limit it
		fix += " and " + fmt.Sprintf(rule, "create", "")
	}
	return fix
}

// isRefusal reports whether a server that knows the client has turned a request down.
func isRefusal(err error) bool {
	status, ok := errors.AsType[*statusError](err)
	return ok && status.code/100 == 4 && status.code != http.StatusUnauthorized
}

const showManagedFields = "see that `kubectl get leases --show-managed-fields -o yaml` shows managedFields for the Leases of your locks"

// checkExpiry looks for Leases of ours on which the server does not note the time of a write. The
// Role has no verb list, but a watch begins with all objects that exist.
func (s store) checkExpiry(ctx context.Context) (checkup.Answer, error) {
	resp, err := s.leases.send(ctx, http.MethodGet, "?watch=1&timeoutSeconds=1", nil)
	if err != nil {
		return checkup.Answer{}, err
	}
	defer resp.Body.Close()
	var names []string
	for events := json.NewDecoder(resp.Body); ; {
		var event struct {
			Type   string
			Object struct{ Metadata metadata }
		}
		if err = events.Decode(&event); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return checkup.Answer{}, fmt.Errorf("reading a watch of the Leases: %w", err)
		}
		if event.Type == "ERROR" {
			return checkup.Unknown("the watch has failed, so the check cannot see whether the Leases have managedFields", showManagedFields), nil
		}
		lease := event.Object.Metadata
		if event.Type == "ADDED" && lease.Annotations[recordAnnotation] != "" && len(lease.ManagedFields) == 0 {
			names = append(names, lease.Name)
		}
	}
	if names == nil {
		return checkup.OK("no Lease of ours lacks managedFields"), nil
	}
	if len(names) > 3 {
		names = append(names[:3], fmt.Sprintf("and %d more", len(names)-3))
	}
	return checkup.Warning(
		"these Leases have no managedFields, so an attempt that does not wait never follows a holder that has crashed: "+strings.Join(names, ", "),
		"acquire each of these locks once, with a wait that is longer than its TTL; to make it last, let nothing clear managedFields"), nil
}
