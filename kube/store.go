package kube

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"strings"
	"time"

	"github.com/fencelock/fencelock/cas"
	"github.com/fencelock/fencelock/internal/backoff"
	"github.com/fencelock/fencelock/internal/casrecord"
)

const (
	recordAnnotation = "fencelock.github.io/record"

	microTime = "2006-01-02T15:04:05.000000Z" // the only form that a Lease accepts

	// minWatch is the shortest life of a watch. The engine opens a new one when it ends.
	minWatch = time.Second
)

// store keeps each record in an annotation of a Lease. The spec mirrors it, for kubectl and for
// client-go's leaderelection.
type store struct{ leases collection }

var _ cas.Watcher = store{}

type leaseSpec struct {
	HolderIdentity       string `json:"holderIdentity"`
	LeaseDurationSeconds int32  `json:"leaseDurationSeconds"`
	RenewTime            string `json:"renewTime"`

	// AcquireTime is always written as null, which removes that of an earlier client-go leader.
	AcquireTime *string `json:"acquireTime"`
}

// Get implements cas.Store.
func (s store) Get(ctx context.Context, key string) (cas.Snapshot, error) {
	lease, now, err := get[leaseSpec](ctx, s.leases, key)
	if isMissing(err, key) {
		return cas.Snapshot{}, nil
	}
	if err != nil {
		return cas.Snapshot{}, err
	}
	rec, err := recordOf(lease)
	if err != nil {
		return cas.Snapshot{}, fmt.Errorf("the Lease %s: %w", key, err)
	}
	return cas.Snapshot{
		Data:    rec.Encode(),
		Version: versionOf(lease.Metadata),
		Now:     now,
		Written: writtenAt(rec, lease.Metadata.ManagedFields),
	}, nil
}

// writtenAt returns the time from which the TTL of rec counts. managedFields has the only times
// that the server sets.
//
// For a held lock, that is the latest write of any manager, because the holder may be client-go,
// and a time that is too early would make two holders. A MinHold counts from our own write, or a
// new label would start it again.
func writtenAt(rec casrecord.Record, managers []managedFields) time.Time {
	var latest, ours time.Time
	for _, m := range managers {
		if m.Time.After(latest) {
			latest = m.Time
		}
		if m.Manager == fieldManager && m.Time.After(ours) {
			ours = m.Time
		}
	}
	if rec.Kept && !ours.IsZero() { // a restored Lease may have no entry of ours
		return ours
	}
	return latest
}

// untracked ends the version of a Lease without managedFields, so that Put knows it.
const untracked = " without managedFields"

func versionOf(lease metadata) string {
	if len(lease.ManagedFields) == 0 {
		return lease.ResourceVersion + untracked
	}
	return lease.ResourceVersion
}

// startTracking makes the server note the time of this write and of all later ones. It does not do
// that for an object without managedFields, such as a Lease that was created empty. The entry has
// no time, because only the server's counts.
var startTracking = []managedFields{{
	Manager: fieldManager, Operation: "Update", APIVersion: "coordination.k8s.io/v1", FieldsType: "FieldsV1",
	FieldsV1: json.RawMessage(`{"f:metadata":{"f:annotations":{"f:` + recordAnnotation + `":{}}}}`),
}}

// recordOf returns the record in the annotation, unless client-go or a person has changed the holder
// since. Then the spec counts, and that holder has no token.
func recordOf(lease object[leaseSpec]) (rec casrecord.Record, err error) {
	if text, ok := lease.Metadata.Annotations[recordAnnotation]; ok {
		if rec, err = casrecord.Decode([]byte(text)); err != nil {
			return rec, err
		}
	}
	var spec leaseSpec
	if lease.Spec != nil {
		spec = *lease.Spec
	}
	holder, ttl := spec.HolderIdentity, time.Duration(spec.LeaseDurationSeconds)*time.Second
	switch {
	case holder == identity(rec):
		return rec, nil
	case holder != "" && ttl <= 0:
		return rec, fmt.Errorf("%w: %q holds it without a leaseDurationSeconds", casrecord.ErrInvalid, holder)
	}
	if rec.Owner != "" && !rec.Kept { // its grant has ended without a release
		rec.Cut = rec.Last
	}
	return casrecord.Record{Owner: holder, Holder: holder, TTL: ttl, Last: rec.Last, Cut: rec.Cut}, nil
}

func identity(rec casrecord.Record) string {
	if rec.Owner == "" {
		return ""
	}
	return rec.Holder + "_" + rec.Owner
}

// Put implements cas.Store.
func (s store) Put(ctx context.Context, key string, data []byte, version string) (string, error) {
	rec, err := casrecord.Decode(data)
	if err != nil {
		return "", err
	}
	// client-go only looks whether renewTime changes, but in whole seconds, so it can miss a renewal.
	// One more second makes up for that.
	seconds := min(math.Ceil(rec.TTL.Seconds())+1, math.MaxInt32)
	version, isUntracked := strings.CutSuffix(version, untracked)
	lease := object[leaseSpec]{
		Metadata: metadata{Name: key, ResourceVersion: version, Annotations: map[string]string{recordAnnotation: string(data)}},
		Spec: &leaseSpec{
			HolderIdentity:       identity(rec),
			LeaseDurationSeconds: int32(seconds),
			RenewTime:            time.Now().UTC().Format(microTime),
		},
	}
	if version == "" {
		lease.Metadata.Labels = map[string]string{"app.kubernetes.io/managed-by": "fencelock"}
	}
	if isUntracked {
		lease.Metadata.ManagedFields = startTracking
	}
	stored, err := put(ctx, s.leases, lease)
	switch {
	case version != "" && isMissing(err, key): // for a create, it is the namespace that is missing
		return "", cas.ErrConflict
	case err != nil:
		return "", err
	}
	return versionOf(stored), nil
}

// Watch implements cas.Watcher. Renewals wake nobody.
func (s store) Watch(ctx context.Context, key string) (<-chan struct{}, error) {
	resp, err := s.leases.send(ctx, http.MethodGet, "?watch=1&resourceVersion=0&fieldSelector=metadata.name%3D"+key, nil)
	if err != nil {
		return nil, err
	}
	wake, began := make(chan struct{}, 1), time.Now()
	go func() {
		defer close(wake)
		defer resp.Body.Close()
		for events := json.NewDecoder(resp.Body); ; {
			var event struct {
				Type   string
				Object struct{ Spec leaseSpec }
			}
			if events.Decode(&event) != nil || event.Type == "ERROR" {
				_ = backoff.Sleep(ctx, minWatch-time.Since(began))
				return
			}
			if event.Type == "DELETED" || event.Object.Spec.HolderIdentity == "" {
				select {
				case wake <- struct{}{}:
				default:
				}
			}
		}
	}()
	return wake, nil
}
