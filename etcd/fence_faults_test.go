package etcd_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/etcd"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

func TestAFenceRepeatsOnlyReadsAfterABrokenConnection(t *testing.T) {
	t.Parallel()
	e, ctx, prefix := testserver.SharedEtcd(t), long(t), testserver.Prefix(t)
	proxy, direct, data := testserver.NewProxy(t, e.Addr()), client(t, e.Addr()), prefix+"data"
	c := client(t, proxy.Addr())
	f, err := etcd.NewFence(c, fencelock.Prefix(prefix))
	require.NoError(t, err)
	require.NoError(t, f.Put(ctx, "n", 7, data, "first"))

	// loseReply breaks the connection once the server has applied the call.
	loseReply := func(call func() error) error {
		keys(t, c, data) // reconnects
		admissions := func() int64 { return keys(t, direct, prefix+"n%claimed")[0].Version }
		before, result := admissions(), make(chan error, 1)
		proxy.Drop(testserver.ToClient)
		go func() { result <- call() }()
		testlock.Eventually(t, func() bool { return admissions() > before }, "the server has applied it")
		proxy.Retarget(e.Addr())
		proxy.Heal()
		return <-result
	}

	assert.NoError(t, loseReply(func() error { return f.Admit(ctx, "n", 8) }))
	var read *clientv3.GetResponse
	require.NoError(t, loseReply(func() (err error) {
		read, err = f.Strict().Get(ctx, "n", 9, data)
		return err
	}))
	require.Equal(t, "first", string(read.Kvs[0].Value))

	require.Error(t, loseReply(func() error { return f.Put(ctx, "n", 9, data, "second") }))
	require.Error(t, loseReply(func() error {
		_, err := f.Txn(ctx, "n", 9, nil, []clientv3.Op{clientv3.OpPut(data, "third")}, nil)
		return err
	}))
	require.EqualValues(t, 3, keys(t, direct, data)[0].Version, "each write was applied once")
}

func TestAFenceGivesUpOnAReadThatKeepsFailing(t *testing.T) {
	t.Parallel()
	for failure, want := range map[error]int{rpctypes.ErrGRPCTimeout: 4, rpctypes.ErrGRPCNoSpace: 1} {
		sent := 0
		fail := grpc.WithChainUnaryInterceptor(func(context.Context, string, any, any, *grpc.ClientConn, grpc.UnaryInvoker, ...grpc.CallOption) error {
			sent++
			return failure
		})
		f, err := etcd.NewFence(configured(t, clientv3.Config{Endpoints: one(testserver.SharedEtcd(t)), DialOptions: []grpc.DialOption{fail}}))
		require.NoError(t, err)
		require.ErrorIs(t, f.Admit(long(t), "n", 1), rpctypes.Error(failure))
		require.Equal(t, want, sent, failure)
	}
}

func TestAFenceReportsAContextThatEndsBetweenTwoReads(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(long(t))
	defer cancel()
	fail := grpc.WithChainUnaryInterceptor(func(context.Context, string, any, any, *grpc.ClientConn, grpc.UnaryInvoker, ...grpc.CallOption) error {
		cancel()
		return rpctypes.ErrGRPCTimeout
	})
	f, err := etcd.NewFence(configured(t, clientv3.Config{Endpoints: one(testserver.SharedEtcd(t)), DialOptions: []grpc.DialOption{fail}}))
	require.NoError(t, err)
	err = f.Admit(ctx, "n", 1)
	require.ErrorIs(t, err, context.Canceled)
	require.ErrorIs(t, err, rpctypes.ErrTimeout)
}
