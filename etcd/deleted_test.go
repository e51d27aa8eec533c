package etcd_test

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/etcd"
	"github.com/fencelock/fencelock/internal/lease"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// txnFaults fails the next transaction of a kind, once, before it reaches the server.
type txnFaults struct{ put, del atomic.Bool }

func (f *txnFaults) intercept(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn,
	invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
) error {
	if txn, ok := req.(*pb.TxnRequest); ok {
		puts := slices.ContainsFunc(txn.Success, func(op *pb.RequestOp) bool { return op.GetRequestPut() != nil })
		deletes := slices.ContainsFunc(txn.Success, func(op *pb.RequestOp) bool { return op.GetRequestDeleteRange() != nil })
		switch {
		case deletes && f.del.CompareAndSwap(true, false):
			return status.Error(codes.Internal, "the driver does not repeat this one")
		case puts && f.put.CompareAndSwap(true, false):
			return status.Error(codes.Unavailable, "the driver repeats this one")
		}
	}
	return invoke(ctx, method, req, reply, cc, opts...)
}

// The engine calls no Undo for a lock that was deleted, so the renewal has to end the attempt.
func TestADeletedLockEndsEvenIfItsCleanUpFails(t *testing.T) {
	t.Parallel()
	for name, repeated := range map[string]bool{"sent once": false, "sent twice": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			e := testserver.SharedEtcd(t)
			var faults txnFaults
			c := client(t, e.Addr())
			l, err := etcd.New(configured(t, clientv3.Config{
				Endpoints: one(e), DialOptions: []grpc.DialOption{grpc.WithChainUnaryInterceptor(faults.intercept), patient},
			}), fencelock.TTL(time.Hour))
			testlock.Open(t, l, err)
			other := acquire(t, l, t.Name()+" other") // keeps the lease alive
			faults.put.Store(repeated)
			lock := acquire(t, l, t.Name())

			faults.del.Store(true)
			_, err = c.Delete(long(t), etcd.QueuePrefix("fencelock/"+t.Name()), clientv3.WithPrefix())
			require.NoError(t, err)
			lease.RenewNow(lock)
			require.Equal(t, fencelock.Deleted, lost(t, lock).Reason)
			require.False(t, faults.del.Load(), "the clean-up has not failed")
			if repeated {
				eventually(t, func() bool { return len(keys(t, c, etcd.CancelledPrefix("fencelock/"+t.Name()))) == 1 },
					"a mark refuses the first request if it still arrives")
			}
			release(t, other)
			require.NoError(t, l.Close(long(t)))
		})
	}
}
