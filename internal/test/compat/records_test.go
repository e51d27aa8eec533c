package compat

import (
	"encoding/json"
	"io"
	"io/fs"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/compat/harness"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

func TestRecords(t *testing.T) {
	for _, records := range []harness.Records{
		{Program: program, Kind: "file", Empty: emptyDirectory},
		{Program: program, Kind: "kube", Locks: true, Empty: emptyNamespace},
	} {
		t.Run(records.Kind, func(t *testing.T) {
			t.Parallel()
			records.Run(t)
		})
	}
}

// storedFile is a line of a dump.
type storedFile struct{ Path, Content string }

func emptyDirectory(t *testing.T, _ bool) harness.RecordStore {
	dir := t.TempDir()
	return harness.RecordStore{
		Addrs: []string{dir},
		Dump: func() string {
			var all []storedFile
			require.NoError(t, fs.WalkDir(os.DirFS(dir), ".", func(path string, d fs.DirEntry, err error) error {
				if err != nil || d.IsDir() {
					return err
				}
				content, err := os.ReadFile(filepath.Join(dir, path))
				all = append(all, storedFile{path, string(content)})
				return err
			}))
			return harness.ToLines(t, all)
		},
		Load: func(text string) {
			for _, f := range harness.FromLines[storedFile](t, text) {
				path := filepath.Join(dir, f.Path)
				require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o750))
				require.NoError(t, os.WriteFile(path, []byte(f.Content), 0o600))
			}
		},
	}
}

// kubeObject is a line of a dump. It lacks the fields that the server sets.
type kubeObject struct {
	Resource string `json:"resource,omitempty"`
	Metadata struct {
		Name        string            `json:"name"`
		Labels      map[string]string `json:"labels,omitempty"`
		Annotations map[string]string `json:"annotations,omitempty"`
	} `json:"metadata"`
	Spec json.RawMessage `json:"spec,omitempty"`
	Data json.RawMessage `json:"data,omitempty"`
}

// emptyNamespace puts a proxy before the server, which adds the credentials.
func emptyNamespace(t *testing.T, inFuture bool) harness.RecordStore {
	server := testserver.SharedKube(t)
	namespace := server.NewNamespace()
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "https", Host: server.Addr()})
	proxy.Transport = server.Client(t, testserver.KubeAdmin).Transport
	proxy.ErrorLog = log.New(io.Discard, "", 0) // every watch ends with an error
	proxy.ModifyResponse = func(resp *http.Response) error {
		if inFuture {
			harness.InFuture(resp.Header)
		}
		return nil
	}
	front := httptest.NewServer(proxy)
	t.Cleanup(front.Close)
	paths := map[string]string{
		"leases":     "/apis/coordination.k8s.io/v1/namespaces/" + namespace + "/leases",
		"configmaps": "/api/v1/namespaces/" + namespace + "/configmaps",
	}
	return harness.RecordStore{
		Addrs: []string{front.URL, namespace},
		Dump: func() string {
			var all []kubeObject
			for _, resource := range []string{"leases", "configmaps"} {
				var list struct{ Items []kubeObject }
				require.NoError(t, json.Unmarshal([]byte(server.Must("GET", paths[resource], "")), &list))
				for _, o := range list.Items {
					o.Resource = resource
					all = append(all, o)
				}
			}
			return harness.ToLines(t, all)
		},
		Load: func(text string) {
			for _, o := range harness.FromLines[kubeObject](t, text) {
				path := paths[o.Resource]
				o.Resource = ""
				server.Must("POST", path, harness.ToLines(t, []kubeObject{o}))
			}
		},
	}
}
