//go:build unix

package main

import (
	"crypto/rand"
	"fmt"
	"syscall"
	"testing"

	gozk "github.com/go-zookeeper/zk"
	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// exitsAfterRefusal runs a job, and calls refuse before it ends. The TTL is far longer than a test
// waits for a command, so fencelock must not wait until the lock has expired.
func exitsAfterRefusal(t *testing.T, url, prefix string, refuse func()) (stderr string) {
	t.Helper()
	args := []string{"run", "--on", url, "--prefix", prefix, "--name", "x", "--ttl", "2m"}
	c := fence(t, nil, append(args, script("trap 'exit 7' USR1; echo started; "+idle)...)...)
	require.Equal(t, "started", c.line())
	refuse()
	c.signal(syscall.SIGUSR1)
	code, _, stderr := c.wait()
	require.Equal(t, 7, code, stderr)
	return stderr
}

func TestRunExitsIfEtcdRefusesTheRelease(t *testing.T) {
	t.Parallel()
	e := testserver.StartEtcd(t, testserver.EtcdCheapPasswords)
	e.RequirePassword("fencelock/")
	root, err := clientv3.New(clientv3.Config{
		Endpoints: []string{e.Addr()}, Username: "root", Password: testserver.EtcdPassword,
		Logger: zap.NewNop(),
	})
	require.NoError(t, err)
	defer root.Close()
	url := fmt.Sprintf("etcd://%s:%s@%s", testserver.EtcdUser, testserver.EtcdPassword, e.Addr())
	stderr := exitsAfterRefusal(t, url, "fencelock/", func() {
		_, err := root.UserRevokeRole(testlock.Long(t), testserver.EtcdUser, testserver.EtcdUser)
		require.NoError(t, err)
	})
	require.Contains(t, stderr, "permission denied")
}

func TestRunExitsIfZooKeeperRefusesTheRelease(t *testing.T) {
	t.Parallel()
	z := testserver.SharedZooKeeper(t)
	admin, _, err := gozk.Connect([]string{z.Addr()}, patience, gozk.WithLogInfo(false))
	require.NoError(t, err)
	defer admin.Close()
	prefix := "refused-" + rand.Text() + "/"
	container := "/" + prefix + "x"
	stderr := exitsAfterRefusal(t, "zk://"+z.Addr(), prefix, func() {
		_, err = admin.SetACL(container, gozk.WorldACL(gozk.PermAll&^gozk.PermDelete), -1)
		require.NoError(t, err)
	})
	require.Contains(t, stderr, gozk.ErrNoAuth.Error())
	nodes, _, err := admin.Children(container)
	require.NoError(t, err)
	require.Empty(t, nodes, "the end of the session has freed the lock")
}
