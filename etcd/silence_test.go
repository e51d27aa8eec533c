package etcd_test

import (
	"context"
	"path"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/etcd"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// swallower keeps the nth request of one method from the server, and lets all others pass.
type swallower struct {
	method string
	nth    int32
	seen   atomic.Int32
}

func (s *swallower) swallows(method string) bool {
	return path.Base(method) == s.method && s.seen.Add(1) == s.nth
}

func (s *swallower) unary(ctx context.Context, method string, request, reply any,
	cc *grpc.ClientConn, call grpc.UnaryInvoker, opts ...grpc.CallOption,
) error {
	if s.swallows(method) {
		<-ctx.Done()
		return status.FromContextError(ctx.Err()).Err()
	}
	return call(ctx, method, request, reply, cc, opts...)
}

func (s *swallower) stream(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string,
	start grpc.Streamer, opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	stream, err := start(ctx, desc, cc, method, opts...)
	return swallowingStream{stream, s, method}, err
}

type swallowingStream struct {
	grpc.ClientStream
	swallower *swallower
	method    string
}

func (s swallowingStream) SendMsg(m any) error {
	if s.swallower.swallows(s.method) {
		return nil
	}
	return s.ClientStream.SendMsg(m)
}

func TestAWaiterWithoutADeadlineGetsOverOneSwallowedRequest(t *testing.T) {
	t.Parallel()
	e := testserver.SharedEtcd(t)
	for what, s := range map[string]*swallower{
		"Holder":      {method: "Range", nth: 1},
		"Lease":       {method: "LeaseGrant", nth: 1},
		"Try":         {method: "Txn", nth: 1},
		"Enter":       {method: "Txn", nth: 2},
		"Predecessor": {method: "Txn", nth: 3},
		"Stream":      {method: "Watch", nth: 1},
		"Watch":       {method: "Watch", nth: 2},
		"Heartbeat":   {method: "LeaseKeepAlive", nth: 1},
	} {
		t.Run(what, func(t *testing.T) {
			if testing.Short() && s.method != "Range" && s.method != "LeaseGrant" {
				t.Skip("long: make test-long runs it")
			}
			t.Parallel()
			l, err := etcd.New(configured(t, clientv3.Config{Endpoints: one(e), DialOptions: []grpc.DialOption{
				grpc.WithChainUnaryInterceptor(s.unary), grpc.WithChainStreamInterceptor(s.stream),
			}}), fencelock.TTL(15*time.Second))
			testlock.Open(t, l, err)
			held := acquire(t, open(t, one(e)), t.Name())
			got := make(chan testlock.Result, 1)
			go func() {
				lock, failed := l.Acquire(t.Context(), t.Name())
				got <- testlock.Result{Lock: lock, Err: failed}
			}()
			eventually(t, func() bool { return s.seen.Load() >= s.nth }, "the request is swallowed")
			release(t, held)
			lock := receive(t, got)
			require.Greater(t, lock.Token(), held.Token())
			release(t, lock)
		})
	}
}
