// Package kube keeps fenced locks in Kubernetes Leases, and has a fence for Kubernetes objects. It
// needs only an authenticated *http.Client, such as that of client-go's rest.HTTPClientFor.
//
// The Locker is that of package [cas], whose comment says what it promises. In particular, the
// first use of a name waits for about two seconds, and one Lease stays for each name. Waiters watch
// the Lease. The Role needs the verbs get, create, patch and watch on leases; without watch,
// waiters poll.
//
// The annotation fencelock.github.io/record is the lock, and the spec mirrors it. If the annotation
// is damaged, calls fail and nothing is overwritten. A holder that has crashed stays in the spec
// until the next grant, although its lock has expired. Leases that this package creates have the
// label app.kubernetes.io/managed-by=fencelock. Unlike resourceVersion, tokens go on rising in a
// new or restored cluster.
//
// To avoid the wait at the first use, create the Lease at least 5 s earlier from
// manifests/lease.yaml. You may apply that file again, but kubectl replace and helm upgrade --force
// erase the lock under its holder. In kube-system, the built-in FlowSchemas give leader election a
// high priority, but do not match our PATCH requests; manifests/flowschema.yaml does.
//
// You may delete a Lease while nobody holds it, with its resourceVersion as a precondition. kubectl
// delete sends none, so it can hit a new holder. If a proxy in front of the API servers sets its
// own Date header, pass the option [cas.LocalExpiry].
//
// Check adds the findings "rights", for each missing verb, and "expiry", for a Lease on which the
// server does not note the time of the last write. It uses Leases of its own, so it fails if
// resourceNames limits the Role to your Lease, and then prints the rule to add.
//
// A Lease is named cas.SafeName(prefix + name). With fencelock.Prefix("") and the name of an
// existing Lease, the Locker competes with client-go's leaderelection, so a service can change over
// in a rolling update. Turn ReleaseOnCancel off first: with it, an old leader whose requests hang
// can outlast its lease and free that of its successor. Break cannot name a client-go leader, which
// has no token. A name that ends in a dot and 32 hex digits would be hashed, so it cannot be shared
// with client-go. With client-go 0.26 or older, keep the TTL a second below the old pods'
// LeaseDuration, because they ignore the Lease's duration.
//
// Before such an update, add patch and watch to the Role of the old pods, and keep update until
// they are gone. Old pods have no token, so their writes are not fenced. See [docs/kubernetes.md].
//
// [docs/kubernetes.md]: https://github.com/fencelock/fencelock/blob/main/docs/kubernetes.md
package kube

import (
	"fmt"
	"net/http"
	"regexp"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/cas"
)

var namespaceName = regexp.MustCompile(`^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$`)

// New returns a Locker that keeps its Leases in namespace. host is rest.Config.Host: the URL of the
// API server, or its host:port, which means https. The options are those of [cas.New]. New sends
// nothing, and the Locker neither closes nor changes the client.
func New(client *http.Client, host, namespace string, opts ...fencelock.Option) (*cas.Locker, error) {
	if !namespaceName.MatchString(namespace) {
		return nil, fmt.Errorf("fencelock: kube.New: %.80q is not the name of a namespace", namespace)
	}
	leases, err := newCollection(client, host, "/apis/coordination.k8s.io/v1/namespaces/"+namespace+"/leases")
	if err != nil {
		return nil, fmt.Errorf("fencelock: kube.New: %w", err)
	}
	return cas.New(store{leases}, opts...)
}
