package etcd_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/etcd"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/locktest"
)

var (
	_ fencelock.Fence       = (*etcd.Fence)(nil)
	_ fencelock.TokenSource = (*etcd.Tokens)(nil)
)

// fences runs the suite with each instance on another member.
func fences(t *testing.T, addrs []string) {
	i := 0
	locktest.RunFence(t, func(t testing.TB) fencelock.Fence {
		i++
		f, err := etcd.NewFence(client(t, addrs[i%len(addrs)]))
		require.NoError(t, err)
		return f
	})
	locktest.RunTokens(t, func(t testing.TB) fencelock.TokenSource {
		i++
		s, err := etcd.NewTokens(client(t, addrs[i%len(addrs)]))
		require.NoError(t, err)
		return s
	})
}

func TestFencesAndTokens(t *testing.T) { fences(t, one(testserver.SharedEtcd(t))) }

func TestFenceAndDataChangeTogether(t *testing.T) {
	e := testserver.SharedEtcd(t)
	ctx, c, prefix := context.Background(), client(t, e.Addr()), testserver.Prefix(t)
	f, err := etcd.NewFence(c, fencelock.Prefix(prefix))
	require.NoError(t, err)
	data := prefix + "data"
	value := func() string {
		resp, err := c.Get(ctx, data)
		require.NoError(t, err)
		if len(resp.Kvs) == 0 {
			return ""
		}
		return string(resp.Kvs[0].Value)
	}
	require.NoError(t, f.Admit(ctx, "n", 7))
	require.ErrorIs(t, f.Put(ctx, "n", 6, data, "6"), fencelock.ErrStale)
	require.Empty(t, value())
	require.NoError(t, f.Put(ctx, "n", 7, data, "7"))
	require.NoError(t, f.Put(ctx, "n", 7, data, "7 again"))
	require.Equal(t, "7 again", value())
	require.NoError(t, f.Put(ctx, "n", 10, data, "10"), "numbers are compared, not their digits")
	require.ErrorIs(t, f.Put(ctx, "n", 9, data, "9"), fencelock.ErrStale)

	// A transaction of the caller's takes either branch, but only if admitted.
	is := func(v string) []clientv3.Cmp { return []clientv3.Cmp{clientv3.Compare(clientv3.Value(data), "=", v)} }
	put := func(v string) []clientv3.Op { return []clientv3.Op{clientv3.OpPut(data, v)} }
	resp, err := f.Txn(ctx, "n", 11, is("10"), put("then"), put("else"))
	require.NoError(t, err)
	require.True(t, resp.Succeeded)
	require.Positive(t, resp.Header.Revision)
	require.Equal(t, "then", value())
	resp, err = f.Txn(ctx, "n", 11, is("10"), put("then again"), append(put("else"), clientv3.OpGet(data)))
	require.NoError(t, err)
	require.False(t, resp.Succeeded)
	require.Len(t, resp.Responses, 2)
	require.Equal(t, "else", value())
	_, err = f.Txn(ctx, "n", 10, is("10"), put("stale"), put("stale"))
	require.ErrorIs(t, err, fencelock.ErrStale)
	require.Equal(t, "else", value())

	// A write that fails claims nothing.
	require.Error(t, f.Put(ctx, "n", 20, data, "20", clientv3.WithLease(12345)))
	require.NoError(t, f.Admit(ctx, "n", 12))

	// A strict fence lets a token write once, and tells from which one on.
	require.NoError(t, f.Strict().Put(ctx, "n", 12, data, "12"))
	err = f.Strict().Put(ctx, "n", 12, data, "12 again")
	var stale *fencelock.StaleError
	require.ErrorAs(t, err, &stale)
	require.Equal(t, fencelock.StaleError{Name: "n", Have: 12, Want: 13}, *stale)
	require.NoError(t, f.Strict().Admit(ctx, "n", 12), "a claim is no write")
	require.NoError(t, f.Strict().Put(ctx, "new", 1, data, "12"), "also as the first of all")
}

func TestGetAdmitsAndReads(t *testing.T) {
	ctx, c, prefix := long(t), client(t, testserver.SharedEtcd(t).Addr()), testserver.Prefix(t)
	f, err := etcd.NewFence(c, fencelock.Prefix(prefix))
	require.NoError(t, err)
	data := prefix + "data/"

	for _, token := range []fencelock.Token{5, 7} { // on a new name, and on a known one
		resp, failed := f.Get(ctx, "n", token, data+"a")
		require.NoError(t, failed)
		require.Empty(t, resp.Kvs)
		require.ErrorIs(t, f.Put(ctx, "n", token-1, data+"a", "late"), fencelock.ErrStale, "a missing key admits")
	}

	_, err = f.Strict().Get(ctx, "n", 7, data+"a")
	require.NoError(t, err)
	require.NoError(t, f.Strict().Put(ctx, "n", 7, data+"a", "1"), "a read is no write")
	require.NoError(t, f.Put(ctx, "n", 7, data+"b", "2"))
	for _, name := range []string{"n", "new"} {
		resp, failed := f.Strict().Get(ctx, name, 7, data, clientv3.WithPrefix())
		require.NoError(t, failed, "a token that has written may read")
		require.Len(t, resp.Kvs, 2)
		require.Equal(t, "2", string(resp.Kvs[1].Value))
		require.NotZero(t, resp.Header.ClusterId)
		require.Greater(t, resp.Header.Revision, resp.Kvs[1].ModRevision)
	}
	require.NoError(t, f.Strict().Put(ctx, "new", 7, data+"a", "3"), "nor is the first read a write")

	resp, err := f.Get(ctx, "n", 6, data+"a")
	require.Nil(t, resp)
	require.Equal(t, &fencelock.StaleError{Name: "n", Have: 6, Want: 7}, err)

	for _, name := range []string{"n", "unused"} {
		_, err = f.Get(ctx, name, 9, data+"a", clientv3.WithRev(1<<40))
		require.ErrorContains(t, err, "future revision")
		require.NoError(t, f.Admit(ctx, name, 8), "a read that fails admits nothing")
	}
	_, err = f.Get(ctx, "n", 9, "")
	require.ErrorContains(t, err, "key is not provided")
}

// A process can die between the creation of the two keys, and an operator can delete one.
func TestAFenceWithOneOfItsKeysKeepsWhatThatKeySays(t *testing.T) {
	ctx, c, prefix := long(t), client(t, testserver.SharedEtcd(t).Addr()), testserver.Prefix(t)
	f, err := etcd.NewFence(c, fencelock.Prefix(prefix))
	require.NoError(t, err)
	for name, key := range map[string]string{"a": "%claimed", "b": "%written"} {
		require.NoError(t, f.Put(ctx, name, 7, prefix+"data", ""))
		_, err = c.Delete(ctx, prefix+name+key)
		require.NoError(t, err)
	}
	_, err = f.Get(ctx, "a", 7, prefix+"data")
	require.NoError(t, err)
	require.ErrorIs(t, f.Strict().Put(ctx, "a", 7, prefix+"data", ""), fencelock.ErrStale)
	_, err = f.Get(ctx, "b", 6, prefix+"data")
	require.ErrorIs(t, err, fencelock.ErrStale)
}

// A write hangs until its caller gives up. When the caller has written something else, the first write reaches the server.
func TestAnAbandonedWriteDoesNotOverwriteALaterOne(t *testing.T) {
	e, prefix := testserver.SharedEtcd(t), testserver.Prefix(t)
	come, result := make(chan struct{}), make(chan *pb.TxnResponse, 1)
	ctx, cancel := context.WithCancel(long(t))
	defer cancel()
	c, err := clientv3.New(clientv3.Config{Endpoints: one(e), Logger: zap.NewNop(), DialOptions: []grpc.DialOption{
		delayedIf(func(txn *pb.TxnRequest) bool {
			late := string(txn.Success[0].GetRequestPut().GetValue()) == "abandoned"
			if late {
				cancel()
			}
			return late
		}, come, result),
	}})
	require.NoError(t, err)
	defer c.Close()
	f, err := etcd.NewFence(c, fencelock.Prefix(prefix))
	require.NoError(t, err)
	other, err := etcd.NewFence(client(t, e.Addr()), fencelock.Prefix(prefix))
	require.NoError(t, err)
	require.NoError(t, f.Put(long(t), "n", 7, prefix+"data", "first"))

	require.ErrorIs(t, f.Put(ctx, "n", 7, prefix+"data", "abandoned"), context.Canceled)
	require.NoError(t, f.Put(long(t), "n", 7, prefix+"data", "later"))
	close(come)
	require.False(t, (<-result).Succeeded)
	require.Equal(t, "later", string(keys(t, c, prefix+"data")[0].Value))

	// Another process with the same token can still write, and so can the next holder.
	require.NoError(t, other.Put(long(t), "n", 7, prefix+"data", "other"))
	require.NoError(t, other.Put(long(t), "n", 8, prefix+"data", "next"))
	require.ErrorIs(t, f.Put(long(t), "n", 7, prefix+"data", "stale"), fencelock.ErrStale)
}

// A check costs one trip.
func TestRequestsOfAFence(t *testing.T) {
	t.Parallel()
	e := testserver.StartEtcd(t)
	f, err := etcd.NewFence(client(t, e.Addr()))
	require.NoError(t, err)
	require.NoError(t, f.Admit(long(t), "n", 1))
	before := e.Metric("grpc_server_msg_received_total", `grpc_service="etcdserverpb.KV"`)
	for i := range fencelock.Token(10) {
		require.NoError(t, f.Put(long(t), "n", 2+i, "data", ""))
	}
	require.Equal(t, 10, e.Metric("grpc_server_msg_received_total", `grpc_service="etcdserverpb.KV"`)-before)
}

func TestFenceRefusesBadInput(t *testing.T) {
	_, err := etcd.NewFence(nil)
	require.ErrorContains(t, err, "nil")
	_, err = etcd.NewTokens(nil)
	require.ErrorContains(t, err, "nil")
	c := client(t, testserver.SharedEtcd(t).Addr())
	_, err = etcd.NewFence(c, fencelock.TTL(time.Second))
	require.ErrorContains(t, err, "only Prefix")
	prefix := testserver.Prefix(t)
	f, err := etcd.NewFence(c, fencelock.Prefix(prefix))
	require.NoError(t, err)
	require.Error(t, f.Admit(context.Background(), "", 1))
	require.ErrorContains(t, f.Admit(context.Background(), "n", 0), "tokens are positive")
	require.NoError(t, f.Admit(context.Background(), "n", 1))
	for _, foreign := range []string{"not a fence", "7"} { // a token has 20 digits
		_, err = c.Put(context.Background(), prefix+"n%claimed", foreign)
		require.NoError(t, err)
		require.ErrorContains(t, f.Admit(context.Background(), "n", 2), "does not belong to a fence")
	}
}
