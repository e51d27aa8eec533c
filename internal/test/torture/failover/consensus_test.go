//go:build linux

package failover

import (
	"context"
	"strconv"
	"strings"
	"testing"
	"time"

	gozk "github.com/go-zookeeper/zk"
	"github.com/stretchr/testify/require"
	"go.uber.org/zap"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/etcd"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/zk"
)

func TestEtcd(t *testing.T) {
	inNamespace(t)
	cluster := testserver.EtcdCluster(t)
	setUp{
		connect:     func() (fencelock.Locker, increment) { return onEtcd(t, cluster.Addrs()) },
		host:        func() []server { return []server{cluster.Leader()} },
		on:          "etcd://" + strings.Join(cluster.Addrs(), ","),
		keepsCounts: true,
		ttl:         etcdTTL,
	}.run(t)
}

func onEtcd(t *testing.T, members []string) (fencelock.Locker, increment) {
	locker, client, err := openEtcd(members)
	require.NoError(t, err)
	t.Cleanup(func() { _ = client.Close() })
	testlock.Open(t, locker, err)
	fence, err := etcd.NewFence(client)
	require.NoError(t, err)
	return locker, func(ctx context.Context, token fencelock.Token) (n int, err error) {
		resp, err := fence.Get(ctx, counter, token, counter)
		if err != nil {
			return 0, err
		}
		if len(resp.Kvs) > 0 {
			n, _ = strconv.Atoi(string(resp.Kvs[0].Value))
		}
		return n + 1, fence.Put(ctx, counter, token, counter, strconv.Itoa(n+1))
	}
}

func TestZooKeeper(t *testing.T) {
	inNamespace(t)
	servers := testserver.ZooKeeperEnsemble(t, "tickTime=2000", "initLimit=10", "syncLimit=5",
		"maxSessionTimeout=60000")
	setUp{
		connect:     func() (fencelock.Locker, increment) { return onZK(t, servers.Addrs()) },
		host:        func() []server { return []server{servers.Leader()} },
		on:          "zk://" + strings.Join(servers.Addrs(), ",") + " --ttl 1m",
		ttl:         zkTTL,
		keepsCounts: true,
	}.run(t)
}

// onZK keeps the counter in the root node, which exists and is empty.
func onZK(t *testing.T, servers []string) (fencelock.Locker, increment) {
	quiet := gozk.WithLogger(zap.NewStdLog(zap.NewNop()))
	conn, _, err := gozk.Connect(servers, 10*time.Second, quiet)
	require.NoError(t, err)
	t.Cleanup(conn.Close)
	fence, err := zk.NewFence(conn)
	require.NoError(t, err)
	locker, err := openZooKeeper(servers)
	testlock.Open(t, locker, err)
	return locker, func(ctx context.Context, token fencelock.Token) (int, error) {
		if err := fence.Admit(ctx, counter, token); err != nil {
			return 0, err
		}
		data, _, err := conn.Get("/")
		if err != nil {
			return 0, err
		}
		n, _ := strconv.Atoi(string(data))
		return n + 1, fence.Set(ctx, counter, token, "/", []byte(strconv.Itoa(n+1)))
	}
}
