package migrating

import (
	"testing"
	"time"

	gozk "github.com/go-zookeeper/zk"
	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/etcd"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/redis"
	"github.com/fencelock/fencelock/zk"
)

// The records are where docs/fencing.md says. The test is here because this package has the servers.
func TestADeletedFenceAdmitsAnyToken(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	forgets := func(fence fencelock.Fence, deleteRecord func() error) {
		t.Helper()
		require.NoError(t, fence.Admit(ctx, "n", 9))
		require.ErrorIs(t, fence.Admit(ctx, "n", 1), fencelock.ErrStale)
		require.NoError(t, deleteRecord())
		require.NoError(t, fence.Admit(ctx, "n", 1))
	}

	r := redisClient(t, testserver.StartRedis(t))
	onRedis, err := redis.NewFence(r)
	require.NoError(t, err)
	forgets(onRedis, func() error { return r.Del(ctx, "fencelock/{n}:fence:fencelock").Err() })

	e, err := clientv3.New(clientv3.Config{Endpoints: []string{testserver.SharedEtcd(t).Addr()}})
	require.NoError(t, err)
	defer e.Close()
	onEtcd, err := etcd.NewFence(e)
	require.NoError(t, err)
	forgets(onEtcd, func() error {
		_, failure := e.Txn(ctx).Then(clientv3.OpDelete("fencelock/n%claimed"), clientv3.OpDelete("fencelock/n%written")).Commit()
		return failure
	})

	z, _, err := gozk.Connect([]string{testserver.SharedZooKeeper(t).Addr()}, 30*time.Second, gozk.WithLogInfo(false))
	require.NoError(t, err)
	defer z.Close()
	onZK, err := zk.NewFence(z)
	require.NoError(t, err)
	forgets(onZK, func() error { return z.Delete("/fencelock/_fence/n", -1) })
}
