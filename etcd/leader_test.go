package etcd_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/etcd"
	"github.com/fencelock/fencelock/internal/testlock"
	"github.com/fencelock/fencelock/internal/testserver"
)

func TestAMemberThatIsCutOffFromItsPeersFailsNoCall(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	const calls = 12 // the client sends every third request to that member
	cluster, isolate := testserver.EtcdClusterToPartition(t)
	member, c := cluster.Follower(), client(t, cluster.Addrs()...)
	l, err := etcd.New(c)
	l = testlock.Open(t, l, err)
	fence, err := etcd.NewFence(c)
	require.NoError(t, err)
	tokens, err := etcd.NewTokens(c)
	require.NoError(t, err)
	holder, held := open(t, others(cluster, member)), map[string]fencelock.Token{}
	for i := range calls {
		lock := acquire(t, holder, fmt.Sprint(i), fencelock.MinHold(time.Hour))
		held[lock.Name()] = lock.Token()
		if i%2 == 0 {
			release(t, lock) // Break has to revoke the lease that keeps it
		}
	}
	isolate(member)

	each := func(what string, call func(ctx context.Context, t *testing.T, name string)) {
		t.Run(what, func(t *testing.T) {
			ctx := long(t)
			for name := range held {
				call(ctx, t, name)
			}
		})
	}
	each("a fenced job", func(ctx context.Context, t *testing.T, name string) {
		require.NoError(t, fencelock.WithLock(ctx, l, "job"+name, func(ctx context.Context, token fencelock.Token) error {
			return fence.Put(ctx, "job"+name, token, "data/"+name+"/", "x")
		}))
		require.EqualValues(t, 1, keys(t, client(t, others(cluster, member)...), "data/"+name+"/")[0].Version, "written once")
	})
	each("Next", func(ctx context.Context, t *testing.T, name string) {
		_, failure := tokens.Next(ctx, name)
		require.NoError(t, failure)
	})
	each("Status", func(ctx context.Context, t *testing.T, name string) {
		status, failure := l.Status(ctx, name)
		require.NoError(t, failure)
		require.True(t, status.Held)
	})
	each("List", func(ctx context.Context, t *testing.T, _ string) {
		found := 0
		for _, failure := range l.List(ctx, "") {
			require.NoError(t, failure)
			found++
		}
		require.Equal(t, calls, found)
	})
	each("Break", func(ctx context.Context, t *testing.T, name string) {
		require.NoError(t, l.Break(ctx, name, held[name]))
		status, failure := holder.Status(ctx, name)
		require.NoError(t, failure)
		require.False(t, status.Held)
	})
}

func TestAFenceWaitsIfNoMemberHasALeader(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	cluster := testserver.EtcdCluster(t)
	member := cluster.Follower()
	c := client(t, member.Addr())
	fence, err := etcd.NewFence(c)
	require.NoError(t, err)
	for _, peer := range cluster.Members {
		if peer != member {
			peer.Kill()
		}
	}
	eventually(t, func() bool { return member.Metric("etcd_server_has_leader") == 0 }, "the leader is gone")

	ctx, cancel := context.WithCancel(t.Context())
	time.AfterFunc(time.Second, cancel)
	require.ErrorIs(t, fence.Admit(ctx, "n", 1), context.Canceled)
}
