package kube

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/cas"
	"github.com/fencelock/fencelock/internal/backoff"
	"github.com/fencelock/fencelock/internal/option"
)

const (
	// tokenAnnotation has the greatest token that an object has seen.
	tokenAnnotation = "fencelock.github.io/token"

	maxAdmitRounds = 50
)

var collectionPath = regexp.MustCompile(`^/(api|apis/[a-z0-9][-a-z0-9.]*)/[a-z0-9]+(/namespaces/[-a-z0-9]+)?/[-a-z0-9]+$`)

// Fence protects the objects of one collection from holders that have lost their lock. It
// implements [fencelock.Fence], with the name of an object as the name, and is safe for concurrent
// use. The tokens may come from any backend.
//
// Call Admit once, and [Stamp] before every update. Each object keeps its greatest token in the
// annotation fencelock.github.io/token. So creating an object is not fenced, and deleting it
// deletes its fence. A patch or apply without a resourceVersion is not fenced either, and whatever
// restores old annotations lowers the token; see the admission policy in [docs/kubernetes.md].
//
// Give Admit a context with a deadline. Nothing else ends a request that gets no answer.
//
// [docs/kubernetes.md]: https://github.com/fencelock/fencelock/blob/main/docs/kubernetes.md
type Fence struct{ objects collection }

var _ fencelock.Fence = (*Fence)(nil)

// NewFence returns a fence for the objects at path, such as /api/v1/namespaces/shop/configmaps or
// /apis/apps/v1/namespaces/shop/deployments. client and host are as for [New]. The Role needs the
// verbs get and patch on these objects.
func NewFence(client *http.Client, host, path string) (*Fence, error) {
	if !collectionPath.MatchString(path) {
		return nil, fmt.Errorf("fencelock: kube.NewFence: %.80q is not a path such as /api/v1/namespaces/shop/configmaps", path)
	}
	objects, err := newCollection(client, host, path)
	if err != nil {
		return nil, fmt.Errorf("fencelock: kube.NewFence: %w", err)
	}
	return &Fence{objects}, nil
}

// Admit implements [fencelock.Fence]. The object must exist. Raising its annotation changes its
// resourceVersion, so the updates of earlier holders fail even if they are already on their way.
func (f *Fence) Admit(ctx context.Context, name string, t fencelock.Token) error {
	if len(name) > option.MaxName {
		return option.CheckName(name)
	}
	return named(name, f.admit(ctx, name, t))
}

func (f *Fence) admit(ctx context.Context, name string, t fencelock.Token) error {
	if name == "" || name == "." || name == ".." || strings.ContainsAny(name, "/%") {
		return errors.New("no Kubernetes object can have this name")
	}
	if err := checkPositive(t); err != nil {
		return err
	}
	pauses := backoff.Backoff{Min: time.Millisecond, Max: 200 * time.Millisecond, Jitter: backoff.Full}
	for range maxAdmitRounds {
		o, _, err := get[json.RawMessage](ctx, f.objects, name)
		if err != nil {
			return err
		}
		seen, err := check(name, o.Metadata.Annotations, t)
		if err != nil || seen == t {
			return err
		}
		_, err = put(ctx, f.objects, object[json.RawMessage]{Metadata: metadata{
			Name:            name,
			ResourceVersion: o.Metadata.ResourceVersion,
			Annotations:     map[string]string{tokenAnnotation: t.String()},
		}})
		if !errors.Is(err, cas.ErrConflict) {
			return err
		}
		if err = pauses.Sleep(ctx); err != nil {
			return err
		}
	}
	return fmt.Errorf("others changed the object during each of %d attempts", maxAdmitRounds)
}

// Object is the part of metav1.Object that [Stamp] needs. Pointers to all API types implement it.
type Object interface {
	GetName() string
	GetResourceVersion() string
	GetAnnotations() map[string]string
	SetAnnotations(annotations map[string]string)
}

// Stamp checks t against an object that was read from the server, and stores t in it. If t is too
// low, the error is a [*fencelock.StaleError]. Stamp sends nothing: the resourceVersion of your
// update makes the check and the write one step.
//
// Call it after every read, also inside a retry loop. Do not replace the annotations or the
// resourceVersion between the read and the update. A status update of a custom resource discards
// the stamp, so it is fenced only after [Fence.Admit].
func Stamp(o Object, t fencelock.Token) error {
	if o == nil {
		return errors.New("fencelock: kube.Stamp: the object is nil")
	}
	return named(o.GetName(), stamp(o, t))
}

func stamp(o Object, t fencelock.Token) error {
	if err := checkPositive(t); err != nil {
		return err
	}
	if v := o.GetResourceVersion(); v == "" || v == "0" {
		return errors.New("the object has no resourceVersion, so its update would be unconditional; read it from the server")
	}
	if _, err := check(o.GetName(), o.GetAnnotations(), t); err != nil {
		return err
	}
	annotations := make(map[string]string) // the old map may belong to an informer's cache
	maps.Copy(annotations, o.GetAnnotations())
	annotations[tokenAnnotation] = t.String()
	o.SetAnnotations(annotations)
	return nil
}

// check returns the token that an object has seen, or zero. It is an error if that is above t.
func check(name string, annotations map[string]string, t fencelock.Token) (fencelock.Token, error) {
	text, ok := annotations[tokenAnnotation]
	if !ok {
		return 0, nil
	}
	n, err := strconv.ParseInt(text, 10, 64)
	switch seen := fencelock.Token(n); {
	case err != nil || seen < 1:
		return 0, fmt.Errorf("the annotation %s is %.40q, which is not a token", tokenAnnotation, text)
	case seen > t:
		return 0, &fencelock.StaleError{Name: strings.Clone(name), Have: t, Want: seen}
	default:
		return seen, nil
	}
}

func checkPositive(t fencelock.Token) error {
	if t < 1 {
		return fmt.Errorf("the token is %d, but tokens are positive; pass the value of Lock.Token", t)
	}
	return nil
}

// named adds the name to an error. A *StaleError has it already.
func named(name string, err error) error {
	if err == nil || errors.Is(err, fencelock.ErrStale) {
		return err
	}
	return fmt.Errorf("fencelock: fence %q: %w", name, err)
}
