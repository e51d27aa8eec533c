package testserver

import (
	"errors"
	"strings"
)

// AddLearner adds a member that is never promoted to a server from StartEtcd. It accepts
// connections, and refuses nearly all requests.
func (e *Etcd) AddLearner() *Etcd {
	e.tb.Helper()
	client, clientErr := nextPort()
	peer, peerErr := nextPort()
	if err := errors.Join(clientErr, peerErr); err != nil {
		e.tb.Fatalf("testserver: %v", err)
	}
	learner := &Etcd{name: e.name + "-learner", addr: loopback(client), peer: "http://" + loopback(peer)}
	member := strings.NewReader(`{"peerURLs": ["` + learner.peer + `"], "isLearner": true}`)
	if err := e.ask("v3/cluster/member/add", member, new(struct{})); err != nil {
		e.tb.Fatalf("testserver: %v", err)
	}
	dir := tempDir(e.tb)
	var err error
	learner.Process, err = start(Command{
		Path: etcdBinary(e.tb), Dir: dir,
		Args: []string{
			"--name", learner.name, "--data-dir", dir + "/data", "--log-level", "warn", "--unsafe-no-fsync",
			"--listen-client-urls", "http://" + learner.addr, "--advertise-client-urls", "http://" + learner.addr,
			"--listen-peer-urls", learner.peer, "--initial-advertise-peer-urls", learner.peer,
			"--initial-cluster", e.name + "=" + e.peer + "," + learner.name + "=" + learner.peer,
			"--initial-cluster-state", "existing",
		},
		Ready: func(int) error { return learner.ask("version", nil, new(struct{})) },
	})
	if err != nil {
		e.tb.Fatalf("testserver: %v", err)
	}
	learner.endWith(e.tb)
	return learner
}
