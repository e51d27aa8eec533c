package testserver

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"
)

// The users of a Kube. Each name is also the user's bearer token.
const (
	KubeAdmin = "admin" // may do everything
	KubeUser  = "user"  // may do only what a RoleBinding allows
)

// Kube is a Kubernetes API server with RBAC, without nodes and controllers.
type Kube struct {
	*Process
	addr, caFile string
}

// SharedKube returns the API server that all tests of this binary share. It keeps its data in
// SharedEtcd. Use a namespace of your own.
func SharedKube(tb testing.TB) *Kube {
	tb.Helper()
	path := kubeBinary(tb)
	etcd := SharedEtcd(tb).Addr()
	k := share(tb, func(dir string) (*Kube, error) { return startKube(path, dir, etcd) })
	return &Kube{k.lend(tb, "a proxy"), k.addr, k.caFile}
}

// StartKube starts an API server that the test may kill and restart.
func StartKube(tb testing.TB) *Kube {
	tb.Helper()
	k, err := startKube(kubeBinary(tb), tempDir(tb), SharedEtcd(tb).Addr())
	if err != nil {
		tb.Fatalf("testserver: %v", err)
	}
	k.endWith(tb)
	return k
}

func kubeBinary(tb testing.TB) string {
	tb.Helper()
	return Binary(tb, "run scripts/conda kube-apiserver, and add .cache/bin to PATH", "kube-apiserver")
}

func startKube(path, dir, etcd string) (*Kube, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	der, err := x509.MarshalECPrivateKey(key)
	if err != nil {
		return nil, err
	}
	users := fmt.Sprintf("%[1]s,%[1]s,1,system:masters\n%[2]s,%[2]s,2\n", KubeAdmin, KubeUser)
	err = errors.Join(
		os.WriteFile(filepath.Join(dir, "sa.key"), pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: der}), 0o600),
		os.WriteFile(filepath.Join(dir, "users.csv"), []byte(users), 0o600))
	if err != nil {
		return nil, err
	}
	k := &Kube{caFile: filepath.Join(dir, "certs", "apiserver.crt")}
	k.Process, err = startOnPort(func(port int) (Command, error) {
		k.addr = loopback(port)
		return Command{Path: path, Dir: dir, Env: []string{"GOGC=400"}, Ready: k.ready, Args: []string{
			"--etcd-servers=http://" + etcd, "--etcd-prefix=/kube-" + rand.Text(),
			"--bind-address=127.0.0.1", "--advertise-address=127.0.0.1", "--secure-port=" + strconv.Itoa(port),
			"--endpoint-reconciler-type=none", "--service-cluster-ip-range=127.0.1.0/24",
			"--cert-dir=certs", "--token-auth-file=users.csv", "--authorization-mode=RBAC",
			"--service-account-issuer=" + k.URL(),
			"--service-account-key-file=sa.key", "--service-account-signing-key-file=sa.key",
		}}, nil
	})
	return k, err
}

// ready knows its own server by the certificate.
func (k *Kube) ready(int) error {
	code, text, err := k.do(http.MethodGet, "/readyz", "")
	if err == nil && code != http.StatusOK {
		err = errors.New(text)
	}
	if err != nil {
		time.Sleep(100 * time.Millisecond) // each handshake takes time from the start
	}
	return err
}

// Addr returns host:port.
func (k *Kube) Addr() string { return k.addr }

// URL returns the URL of the server.
func (k *Kube) URL() string { return "https://" + k.addr }

// CAFile returns the path of the certificate that clients must trust.
func (k *Kube) CAFile() string { return k.caFile }

// Client returns a client with connections of its own, which are closed with the test.
func (k *Kube) Client(tb testing.TB, user string) *http.Client {
	tb.Helper()
	c, err := KubeClient(k.caFile, user)
	if err != nil {
		tb.Fatalf("testserver: %v", err)
	}
	tb.Cleanup(c.CloseIdleConnections)
	return c
}

// KubeClient is Kube.Client for worker processes. Like client-go, it speaks HTTP/2.
func KubeClient(caFile, user string) (*http.Client, error) {
	ca, err := os.ReadFile(caFile)
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	transport := &http.Transport{
		TLSClientConfig: &tls.Config{RootCAs: roots}, ForceAttemptHTTP2: true, TLSHandshakeTimeout: 10 * time.Second,
	}
	return &http.Client{Transport: bearer{transport, user}}, nil
}

type bearer struct {
	*http.Transport
	token string
}

func (b bearer) RoundTrip(req *http.Request) (*http.Response, error) {
	req = req.Clone(req.Context())
	req.Header.Set("Authorization", "Bearer "+b.token)
	return b.Transport.RoundTrip(req)
}

// Do sends a request as KubeAdmin, and returns the status code and the reply. The body is a merge
// patch for PATCH, and otherwise YAML or JSON.
func (k *Kube) Do(method, path, body string) (int, string) {
	k.tb.Helper()
	code, text, err := k.do(method, path, body)
	if err != nil {
		k.tb.Fatalf("testserver: %v", err)
	}
	return code, text
}

// Must is like Do, but fails the test unless the request succeeds.
func (k *Kube) Must(method, path, body string) string {
	k.tb.Helper()
	code, text := k.Do(method, path, body)
	if code/100 != 2 {
		k.tb.Fatalf("testserver: %s %s: %d %s", method, path, code, text)
	}
	return text
}

// NewNamespace creates a namespace and returns its name.
func (k *Kube) NewNamespace() string {
	k.tb.Helper()
	name := "test-" + strings.ToLower(rand.Text()[:10])
	k.Must(http.MethodPost, "/api/v1/namespaces", "metadata: {name: "+name+"}")
	return name
}

func (k *Kube) do(method, path, body string) (int, string, error) {
	c, err := KubeClient(k.caFile, KubeAdmin)
	if err != nil {
		return 0, "", err
	}
	c.Timeout = startTime
	req, err := http.NewRequest(method, k.URL()+path, strings.NewReader(body))
	if err != nil {
		return 0, "", err
	}
	req.Close = true // its goroutines would be taken for leaks
	req.Header.Set("Content-Type", "application/yaml")
	if method == http.MethodPatch {
		req.Header.Set("Content-Type", "application/merge-patch+json")
	}
	resp, err := c.Do(req)
	if err != nil {
		return 0, "", err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	return resp.StatusCode, string(text), err
}
