package etcd_test

import (
	"context"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/etcd"
	"github.com/fencelock/fencelock/internal/test/testpairs"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

func TestPairs(t *testing.T) {
	t.Parallel()
	e := testserver.StartEtcd(t)
	testpairs.Run(t, testpairs.Backend{
		Connect: func(g *testpairs.Gate) testpairs.Client {
			// A proxy would count the pings of HTTP/2 as requests.
			gated := grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, request, reply any,
				cc *grpc.ClientConn, call grpc.UnaryInvoker, opts ...grpc.CallOption,
			) error {
				g.Pass()
				return call(ctx, method, request, reply, cc, opts...)
			})
			c := configured(t, clientv3.Config{Endpoints: one(e), DialOptions: []grpc.DialOption{gated, patient}})
			return testpairs.Client{New: func(opts ...fencelock.Option) (testpairs.Locker, error) { return etcd.New(c, opts...) }}
		},
		Allowed: []testpairs.Exception{testpairs.NoTokenYet, testpairs.TokenOfGoneReaders, testpairs.CountOfReaders},
	})
}
