package etcd_test

import (
	"context"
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
	"github.com/fencelock/fencelock/internal/test/testargs"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// lateRequest has two processes that use one name. A transaction of the slow one gets stuck at a
// member that hangs, and reaches the cluster long after it has been repeated.
type lateRequest struct {
	t           *testing.T
	name        string
	admin       *clientv3.Client
	slow, other *etcd.Locker
	stuck       atomic.Pointer[pb.TxnRequest]
	afterRepeat chan func() // runs before the slow process gets the reply to the repetition
}

// newLateRequest holds back the first transaction that matches.
func newLateRequest(t *testing.T, matches func(txn *pb.TxnRequest, name string) bool) *lateRequest {
	e := testserver.SharedEtcd(t)
	r := &lateRequest{
		t: t, name: testargs.Name(), admin: client(t, e.Addr()),
		other: openPatient(t, e, fencelock.TTL(time.Hour)), afterRepeat: make(chan func(), 1),
	}
	r.slow = tapped(t, e, grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string,
		request, answer any, cc *grpc.ClientConn, call grpc.UnaryInvoker, opts ...grpc.CallOption,
	) error {
		txn, ok := request.(*pb.TxnRequest)
		ok = ok && matches(txn, r.name)
		if ok && r.stuck.CompareAndSwap(nil, txn) {
			return status.Error(codes.Unavailable, "the member hangs")
		}
		err := call(ctx, method, request, answer, cc, opts...)
		if ok && len(r.afterRepeat) > 0 {
			(<-r.afterRepeat)()
		}
		return err
	}), fencelock.TTL(time.Hour))
	acquire(t, r.slow, r.name+"/other") // keeps the lease alive
	return r
}

func (r *lateRequest) arrive() {
	r.t.Helper()
	require.NotNil(r.t, r.stuck.Load(), "no request has got stuck")
	_, err := pb.NewKVClient(r.admin.ActiveConnection()).Txn(long(r.t), r.stuck.Load())
	require.NoError(r.t, err)
}

func creates(txn *pb.TxnRequest, name string) bool {
	return writes(txn, etcd.QueuePrefix("fencelock/"+name))
}

func sharedTokenOf(name string) string { return "fencelock/" + name + "%shared" }

func TestAKeyThatReappearsDoesNotHideALoss(t *testing.T) {
	t.Parallel()
	r := newLateRequest(t, creates)
	lock := acquire(t, r.slow, r.name)
	require.NoError(t, r.other.Break(long(t), r.name, lock.Token()))
	testlock.Cycle(t, r.other, r.name)
	r.arrive()
	require.Len(t, queue(t, r.admin, r.name), 1, "otherwise this shows nothing")
	lease.RenewNow(lock)
	require.Equal(t, fencelock.Deleted, lost(t, lock).Reason)
}

func TestAKeyThatReappearsDoesNotGiveAWaiterItsOldToken(t *testing.T) {
	t.Parallel()
	r := newLateRequest(t, func(txn *pb.TxnRequest, name string) bool {
		return creates(txn, name) && len(txn.Success) > 1 // only a waiter also reads the queue
	})
	lock := acquire(t, r.other, r.name)
	paused, resume := context.WithCancel(t.Context())
	defer resume()
	r.afterRepeat <- func() { <-paused.Done() }
	got := wants(t, r.admin, r.slow, r.name)
	deleteKey(t, r.admin, string(queue(t, r.admin, r.name)[1].Key))
	release(t, lock)
	last := testlock.Cycle(t, r.other, r.name)
	r.arrive()
	resume()
	require.Greater(t, receive(t, got).Token(), last)
}

func TestALateRequestTakesNothingAfterMinHold(t *testing.T) {
	t.Parallel()
	r := newLateRequest(t, creates)
	kept := testlock.Cycle(t, r.slow, r.name, fencelock.MinHold(time.Hour))
	require.NoError(t, r.other.Break(long(t), r.name, kept)) // as if the hour were over
	r.arrive()
	testlock.Try(t, r.other, r.name)
}

func TestALateDeleteOfAStrayKeySparesTheLock(t *testing.T) {
	t.Parallel()
	r := newLateRequest(t, deletes)
	session := queue(t, r.admin, r.name+"/other")[0].Lease
	_, err := r.admin.Put(long(t), etcd.QueuePrefix("fencelock/"+r.name)+etcd.Hex(session)+"-0", "stray")
	require.NoError(t, err)
	acquire(t, r.slow, r.name)
	r.arrive()
	_, err = r.other.TryAcquire(long(t), r.name)
	require.ErrorIs(t, err, fencelock.ErrHeld)
}

// A writer deletes the token of readers that have died.
func TestALateDeleteSparesTheTokenOfLaterReaders(t *testing.T) {
	t.Parallel()
	r := newLateRequest(t, func(txn *pb.TxnRequest, name string) bool {
		return string(txn.Success[0].GetRequestDeleteRange().GetKey()) == sharedTokenOf(name)
	})
	_, err := r.admin.Put(long(t), sharedTokenOf(r.name), "the token")
	require.NoError(t, err)
	release(t, testlock.Try(t, r.slow, r.name))
	reader := acquire(t, r.other, r.name, fencelock.Shared())
	r.arrive()
	require.Equal(t, reader.Token(), testlock.Cycle(t, r.slow, r.name, fencelock.Shared()))
}

func TestALateSharedTokenDoesNotReplaceAGreaterOne(t *testing.T) {
	t.Parallel()
	r := newLateRequest(t, func(txn *pb.TxnRequest, name string) bool {
		return writes(txn, sharedTokenOf(name))
	})
	first := acquire(t, r.slow, r.name, fencelock.Shared())
	raised := acquire(t, r.other, r.name, fencelock.Shared(), fencelock.MinToken(first.Token()+1))
	r.arrive()
	require.Equal(t, raised.Token(), testlock.Cycle(t, r.other, r.name, fencelock.Shared()))
}
