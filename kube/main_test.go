package kube_test

import (
	"encoding/json"
	"flag"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/cas"
	"github.com/fencelock/fencelock/internal/test/testcas"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/kube"
	"github.com/fencelock/fencelock/locktest"
)

// The environment of the suite's worker processes.
const hostEnv, caEnv, namespaceEnv = "FENCELOCK_TEST_KUBE_HOST", "FENCELOCK_TEST_KUBE_CA", "FENCELOCK_TEST_KUBE_NAMESPACE"

func TestMain(m *testing.M) {
	locktest.Work(func(opts ...fencelock.Option) (locktest.Locker, error) {
		client, err := testserver.KubeClient(os.Getenv(caEnv), testserver.KubeUser)
		if err != nil {
			return nil, err
		}
		return kube.New(client, os.Getenv(hostEnv), os.Getenv(namespaceEnv), opts...)
	})
	_ = flag.Set("test.parallel", "16") // a default; the tests mostly wait
	testserver.Main(m)
}

// manifest returns the YAML document of this kind from kube/manifests, so that the tests run with
// what users copy.
func manifest(t *testing.T, kind string) string {
	t.Helper()
	files, err := filepath.Glob("manifests/*.yaml")
	require.NoError(t, err)
	for _, file := range files {
		text, readErr := os.ReadFile(file)
		require.NoError(t, readErr)
		for doc := range strings.SplitSeq(string(text), "---\n") {
			if strings.Contains(doc, "\nkind: "+kind+"\n") {
				return doc
			}
		}
	}
	t.Fatalf("no manifest has a %s", kind)
	return ""
}

// space is a namespace in which testserver.KubeUser has one Role.
type space struct {
	*testserver.Kube
	t    *testing.T
	name string
}

// newSpace gives the user the Role of the page, after replacing the given pairs of texts in it.
func newSpace(t *testing.T, replace ...string) space {
	t.Helper()
	return newSpaceOn(t, testserver.SharedKube(t), replace...)
}

func newSpaceOn(t *testing.T, server *testserver.Kube, replace ...string) space {
	t.Helper()
	s := space{Kube: server, t: t}
	s.name = s.NewNamespace()
	rbac := "/apis/rbac.authorization.k8s.io/v1/namespaces/" + s.name
	s.Must("POST", rbac+"/roles", strings.NewReplacer(replace...).Replace(manifest(t, "Role")))
	s.Must("POST", rbac+"/rolebindings", fmt.Sprintf(
		"{metadata: {name: user}, roleRef: {kind: Role, name: fencelock}, subjects: [{kind: User, name: %s}]}", testserver.KubeUser))
	client := s.Client(t, testserver.KubeUser)
	testlock.Eventually(t, func() bool {
		for _, path := range []string{s.leases(), s.configMaps()} {
			resp, err := client.Get(s.URL() + path + "/none")
			require.NoError(t, err)
			resp.Body.Close()
			if resp.StatusCode == http.StatusNotFound {
				return true
			}
		}
		return false
	}, "the Role applies")
	return s
}

func (s space) leases() string {
	return "/apis/coordination.k8s.io/v1/namespaces/" + s.name + "/leases"
}

func (s space) configMaps() string { return "/api/v1/namespaces/" + s.name + "/configmaps" }

// interceptor sees each request of a client, and may pass it on to the server.
type interceptor func(req *http.Request, server http.RoundTripper) (*http.Response, error)

func (s space) client(intercept interceptor) *http.Client {
	c := s.Client(s.t, testserver.KubeUser)
	if intercept == nil {
		return c
	}
	return &http.Client{Transport: testcas.RoundTripper(func(req *http.Request) (*http.Response, error) {
		return intercept(req, c.Transport)
	})}
}

// open returns a Locker whose Leases are named as its locks. intercept may be nil.
func (s space) open(intercept interceptor, opts ...fencelock.Option) *cas.Locker {
	s.t.Helper()
	l, err := kube.New(s.client(intercept), s.URL(), s.name, append(opts, fencelock.Prefix(""))...)
	return testlock.Open(s.t, l, err)
}

// known creates a Lease that has been used before, which spares a test the first wait.
func (s space) known(name string) string {
	s.Must("POST", s.leases(), fmt.Sprintf(
		`{metadata: {name: %s, annotations: {fencelock.github.io/record: '{"fencelock":1,"first":1,"last":1}'}}}`, name))
	return name
}

// object stands for a typed object of client-go.
type object struct {
	APIVersion string `json:"apiVersion"`
	Kind       string `json:"kind"`
	Metadata   struct {
		Name            string            `json:"name"`
		ResourceVersion string            `json:"resourceVersion"`
		Labels          map[string]string `json:"labels,omitempty"`
		Annotations     map[string]string `json:"annotations,omitempty"`
	} `json:"metadata"`
	Spec   json.RawMessage   `json:"spec,omitempty"`
	Data   map[string]string `json:"data,omitempty"`
	Status map[string]string `json:"status,omitempty"`
}

func (o *object) GetName() string                    { return o.Metadata.Name }
func (o *object) GetResourceVersion() string         { return o.Metadata.ResourceVersion }
func (o *object) GetAnnotations() map[string]string  { return o.Metadata.Annotations }
func (o *object) SetAnnotations(a map[string]string) { o.Metadata.Annotations = a }

func (s space) get(path string) *object {
	s.t.Helper()
	o := new(object)
	require.NoError(s.t, json.Unmarshal([]byte(s.Must("GET", path, "")), o))
	return o
}

// update returns the status code.
func (s space) update(path string, o *object) int {
	s.t.Helper()
	body, err := json.Marshal(o)
	require.NoError(s.t, err)
	code, _ := s.Do("PUT", path, string(body))
	return code
}
