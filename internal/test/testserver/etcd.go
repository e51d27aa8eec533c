package testserver

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// EtcdAddrEnv is the environment variable with the host:port of a running etcd that SharedEtcd is to use.
const EtcdAddrEnv = "FENCELOCK_TEST_ETCD_ADDR"

// Etcd is an etcd server, alone or a member of a cluster (EtcdCluster). A dedicated one may be paused, killed and
// restarted; what it has acknowledged survives that.
type Etcd struct {
	*Process
	name, addr, peer string
}

// StartEtcd starts an etcd of this test's own on free ports of the loopback interface. args are given to it and win over
// ours.
func StartEtcd(tb testing.TB, args ...string) *Etcd {
	tb.Helper()
	return startEtcds(tb, etcdBinary(tb), 1, args, directRoute)[0]
}

// StartOldEtcd starts an etcd 3.4.16, whose leader can end leases that were renewed.
func StartOldEtcd(tb testing.TB) *Etcd {
	tb.Helper()
	path := Binary(tb, "run scripts/conda etcd-3.4.16, and add .cache/bin to PATH", "etcd-3.4.16")
	return startEtcds(tb, path, 1, nil, directRoute)[0]
}

// SharedEtcd returns the etcd that all tests of this binary share: the one at EtcdAddrEnv, else one that is started by
// the first call and ended by Main. Use keys of your own (Prefix); it cannot be paused or killed.
func SharedEtcd(tb testing.TB) *Etcd {
	tb.Helper()
	if addr := os.Getenv(EtcdAddrEnv); addr != "" {
		e := &Etcd{Process: foreign(tb, EtcdAddrEnv), addr: addr}
		if err := e.ask("version", nil, new(struct{})); err != nil {
			tb.Fatalf("testserver: %s=%s: %v", EtcdAddrEnv, addr, err)
		}
		return e
	}
	path := etcdBinary(tb)
	e := share(tb, func(dir string) (*Etcd, error) {
		members, err := newEtcds(path, []string{dir}, nil, directRoute)
		if err != nil {
			return nil, err
		}
		return members[0], nil
	})
	return &Etcd{Process: e.lend(tb, "StartEtcd"), name: e.name, addr: e.addr, peer: e.peer}
}

// Addr returns host:port for clients.
func (e *Etcd) Addr() string { return e.addr }

// Metric returns the sum of a metric's samples whose labels contain one of these texts, or of all without them.
func (e *Etcd) Metric(name string, labels ...string) int {
	e.tb.Helper()
	resp, err := etcdHTTP.Get("http://" + e.addr + "/metrics")
	if err != nil {
		e.tb.Fatalf("testserver: metrics of etcd: %v", err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		e.tb.Fatalf("testserver: metrics of etcd: %v", err)
	}
	sum := 0.0
	for line := range strings.Lines(string(text)) {
		rest, ok := strings.CutPrefix(line, name)
		if !ok || rest[0] != '{' && rest[0] != ' ' {
			continue
		}
		if len(labels) == 0 || slices.ContainsFunc(labels, func(l string) bool { return strings.Contains(rest, l) }) {
			f := strings.Fields(rest)
			value, _ := strconv.ParseFloat(f[len(f)-1], 64)
			sum += value
		}
	}
	return int(sum)
}

// etcdHTTP keeps no connections, whose goroutines would be taken for leaks.
var etcdHTTP = &http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}

// EtcdUser and EtcdPassword belong to the user that RequirePassword creates.
const (
	EtcdUser     = "fencelock"
	EtcdPassword = "secret"
)

// EtcdCheapPasswords is an argument of StartEtcd that makes the check of a password take 1 ms of
// CPU time instead of 65 ms.
const EtcdCheapPasswords = "--bcrypt-cost=4"

// RequirePassword makes the server, and the other members of its cluster, refuse clients without a password. EtcdUser may
// read and write the keys that begin with prefix, and nothing else.
func (e *Etcd) RequirePassword(prefix string) {
	e.tb.Helper()
	type object map[string]any
	end := []byte(prefix)
	end[len(end)-1]++
	for _, call := range []struct {
		path string
		body object
	}{
		{"user/add", object{"name": "root", "password": EtcdPassword}},
		{"user/grant", object{"user": "root", "role": "root"}},
		{"user/add", object{"name": EtcdUser, "password": EtcdPassword}},
		{"role/add", object{"name": EtcdUser}},
		{"role/grant", object{"name": EtcdUser, "perm": object{"permType": "READWRITE", "key": []byte(prefix), "range_end": end}}},
		{"user/grant", object{"user": EtcdUser, "role": EtcdUser}},
		{"enable", object{}},
	} {
		body, err := json.Marshal(call.body)
		if err == nil {
			err = e.ask("v3/auth/"+call.path, bytes.NewReader(body), new(struct{}))
		}
		if err != nil {
			e.tb.Fatalf("testserver: %v", err)
		}
	}
}

// authenticate returns a token for the user root, or nothing if the server does not require a password.
func (e *Etcd) authenticate() string {
	var answer struct{ Token string }
	_ = e.ask("v3/auth/authenticate", strings.NewReader(`{"name": "root", "password": "`+EtcdPassword+`"}`), &answer)
	return answer.Token
}

// ask reads the answer to a GET or, with a body, a POST.
func (e *Etcd) ask(path string, body io.Reader, answer any) error {
	return e.askAs("", path, body, answer)
}

// askAs is ask with a token from authenticate.
func (e *Etcd) askAs(token, path string, body io.Reader, answer any) error {
	method := http.MethodGet
	if body != nil {
		method = http.MethodPost
	}
	req, err := http.NewRequest(method, "http://"+e.addr+"/"+path, body)
	if err != nil {
		return err
	}
	if token != "" {
		req.Header.Set("Authorization", token)
	}
	resp, err := etcdHTTP.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("etcd: %s: %s", path, resp.Status)
	}
	return json.NewDecoder(resp.Body).Decode(answer)
}

// id returns the member's id, nothing if it does not answer.
func (e *Etcd) id() string {
	var list struct {
		Members []struct{ ID, Name string }
	}
	_ = e.askAs(e.authenticate(), "v3/cluster/member/list", strings.NewReader("{}"), &list)
	for _, m := range list.Members {
		if m.Name == e.name {
			return m.ID
		}
	}
	return ""
}

// leader returns the id of the member that leads as far as this one knows, nothing if it does not answer.
func (e *Etcd) leader() string {
	var status struct{ Leader string }
	_ = e.askAs(e.authenticate(), "v3/maintenance/status", strings.NewReader("{}"), &status)
	return status.Leader
}

// ready knows its own member by the random name: a server that took the port before ours would answer, too.
func (e *Etcd) ready(int) error {
	var health struct{ Health, Reason string }
	if err := e.ask("health", nil, &health); err != nil {
		return err
	}
	if health.Health != "true" {
		return fmt.Errorf("not healthy: %s", health.Reason)
	}
	if e.id() == "" {
		return fmt.Errorf("no member %s", e.name)
	}
	return nil
}

func startEtcds(tb testing.TB, path string, size int, args []string, route peerRoute) []*Etcd {
	tb.Helper()
	dirs := make([]string, size)
	for i := range dirs {
		dirs[i] = tempDir(tb)
	}
	members, err := newEtcds(path, dirs, args, route)
	if err != nil {
		tb.Fatalf("testserver: %v", err)
	}
	for _, e := range members {
		e.endWith(tb)
	}
	return members
}

// newEtcds starts a cluster with a member in each of the folders, on other ports if somebody else takes one first.
func newEtcds(path string, dirs, args []string, route peerRoute) ([]*Etcd, error) {
	for attempt := 0; ; attempt++ {
		members, err := tryEtcds(path, dirs, args, route)
		if err == nil || attempt == 10 || !strings.Contains(err.Error(), "address already in use") {
			return members, err
		}
		for _, e := range members {
			_ = os.Remove(e.log)
			_ = os.RemoveAll(e.Dir() + "/data")
		}
	}
}

func tryEtcds(path string, dirs, args []string, route peerRoute) (members []*Etcd, err error) {
	token := fmt.Sprintf("fencelock-%x", rand.Uint64())
	var cluster, listeners []string
	for i := range dirs {
		client, err1 := nextPort()
		peer, err2 := nextPort()
		if err := errors.Join(err1, err2); err != nil {
			return nil, err
		}
		e := &Etcd{name: fmt.Sprintf("%s-%d", token, i), addr: loopback(client)}
		e.peer = "http://" + route(e, loopback(peer))
		listeners = append(listeners, "http://"+loopback(peer))
		members, cluster = append(members, e), append(cluster, e.name+"="+e.peer)
	}
	for i, e := range members {
		own := []string{
			"--name", e.name, "--data-dir", dirs[i] + "/data", "--log-level", "warn",
			"--listen-client-urls", "http://" + e.addr, "--advertise-client-urls", "http://" + e.addr,
			"--listen-peer-urls", listeners[i], "--initial-advertise-peer-urls", e.peer,
			"--initial-cluster", strings.Join(cluster, ","), "--initial-cluster-token", token,
			"--unsafe-no-fsync", // tests kill processes, not machines
		}
		// One alone does not become ready, so all are started before the first is waited for.
		e.Process, err = start(Command{Path: path, Args: slices.Concat(own, args), Dir: dirs[i]})
		if err != nil {
			return members[:i], err
		}
	}
	for _, e := range members {
		e.command.Ready = e.ready
		if err == nil {
			err = e.awaitReady()
		}
	}
	if err != nil {
		for _, e := range members {
			e.end()
		}
	}
	return members, err
}
