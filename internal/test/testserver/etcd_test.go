package testserver

import (
	"net/http"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestEtcd(t *testing.T) {
	t.Parallel()
	e := StartEtcd(t)
	require.NoError(t, e.ready(0))
	require.Equal(t, 1, e.Metric("etcd_server_has_leader"))
	require.Zero(t, e.Metric("grpc_server_handled_total", `grpc_method="Txn"`))
	id := e.id()
	e.Pause()
	_, err := (&http.Client{Timeout: 200 * time.Millisecond, Transport: etcdHTTP.Transport}).Get("http://" + e.addr + "/version")
	require.True(t, os.IsTimeout(err), "a paused server does not answer: %v", err)
	e.Resume()
	e.Restart()
	require.Equal(t, id, e.id())
	e.Kill()
	require.False(t, e.Alive())
}

func TestEtcdWithPassword(t *testing.T) {
	t.Parallel()
	e := StartEtcd(t, EtcdCheapPasswords)
	require.Empty(t, e.authenticate())
	e.RequirePassword("a/")
	require.NotEmpty(t, e.authenticate())
	require.Equal(t, e.leader(), e.leader())
	require.NotEmpty(t, e.leader())
	e.Restart()
	require.NotEmpty(t, e.leader())
}

func TestSharedEtcd(t *testing.T) {
	t.Parallel()
	require.Equal(t, SharedEtcd(t).Addr(), SharedEtcd(t).Addr())
}

func TestEtcdCluster(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	c := EtcdCluster(t)
	leader := c.Leader()
	require.NotEqual(t, leader.Addr(), c.Follower().Addr())
	leader.Pause()
	next := c.Leader()
	require.NotEqual(t, leader.Addr(), next.Addr())
	leader.Resume()
	next.Kill()
	require.NotEqual(t, next.Addr(), c.Leader().Addr())
	next.Restart()
	require.Len(t, c.Addrs(), 3)
	require.NotEqual(t, c.Leader().Addr(), c.Follower().Addr())
}
