package etcd_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/etcd"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// gRPC refuses to send this header, as an etcd with client certificates refuses an authorization.
func TestAHeaderOfTheCallerCannotFailALock(t *testing.T) {
	l := open(t, one(testserver.SharedEtcd(t)))
	ctx := metadata.AppendToOutgoingContext(testlock.Long(t), "x-user-name", "Zoë")
	lock, err := l.Acquire(ctx, testserver.Prefix(t))
	require.NoError(t, err)
	require.NoError(t, lock.Release(ctx))
}

func TestNoRequestHasTheHeadersOfItsCaller(t *testing.T) {
	inspect := grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string,
		request, reply any, cc *grpc.ClientConn, call grpc.UnaryInvoker, opts ...grpc.CallOption,
	) error {
		headers, _ := metadata.FromOutgoingContext(ctx)
		assert.Empty(t, headers.Get("x-user"), method)
		if method == "/etcdserverpb.KV/Txn" {
			assert.NotEmpty(t, headers.Get(rpctypes.MetadataRequireLeaderKey), "our own header")
		}
		return call(ctx, method, request, reply, cc, opts...)
	})
	client := configured(t, clientv3.Config{
		Endpoints: one(testserver.SharedEtcd(t)), DialOptions: []grpc.DialOption{inspect, patient},
	})
	prefix := fencelock.Prefix(testserver.Prefix(t))
	l, err := etcd.New(client, prefix)
	testlock.Open(t, l, err)
	ctx := metadata.AppendToOutgoingContext(testlock.Long(t), "x-user", "a")

	lock, err := l.TryAcquire(ctx, "n", fencelock.MinHold(time.Hour))
	require.NoError(t, err)
	require.NoError(t, lock.Release(ctx))
	status, err := l.Status(ctx, "n")
	require.NoError(t, err)
	require.True(t, status.Held)
	require.NoError(t, l.Break(ctx, "n", lock.Token()))
	_, err = l.Check(ctx)
	require.NoError(t, err)

	tokens, err := etcd.NewTokens(client, prefix)
	require.NoError(t, err)
	token, err := tokens.Next(ctx, "n")
	require.NoError(t, err)
	fence, err := etcd.NewFence(client, prefix)
	require.NoError(t, err)
	require.NoError(t, fence.Admit(ctx, "n", token))
}
