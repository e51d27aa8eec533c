package etcd_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/etcd"
	"github.com/fencelock/fencelock/internal/test/testargs"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// appliedBut lets the server apply the first request that creates a key for name, and replaces its
// reply with an error.
func appliedBut(name string, reply error) grpc.DialOption {
	var replaced atomic.Bool
	return grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, request, answer any,
		cc *grpc.ClientConn, call grpc.UnaryInvoker, opts ...grpc.CallOption,
	) error {
		err := call(ctx, method, request, answer, cc, opts...)
		if txn, ok := request.(*pb.TxnRequest); ok && writes(txn, etcd.QueuePrefix("fencelock/"+name)) && !replaced.Swap(true) {
			return reply
		}
		return err
	})
}

func TestAnAttemptThatFailsAfterItWasAppliedIsUndone(t *testing.T) {
	e := testserver.SharedEtcd(t)
	c := client(t, e.Addr())
	for what, reply := range map[string]error{
		"NoSpace":       rpctypes.ErrGRPCNoSpace,
		"ReplyTooLarge": status.Error(codes.ResourceExhausted, "grpc: received message larger than max"),
	} {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			name := t.Name()
			l := tapped(t, e, appliedBut(name, reply))
			kept := acquire(t, l, name+"/kept") // so that the lease goes on
			_, err := l.Acquire(long(t), name)
			require.ErrorContains(t, err, status.Convert(reply).Message())
			empty(t, c, name)
			release(t, acquire(t, l, name))
			release(t, kept)
		})
	}
}

// The key of an earlier attempt has an earlier revision, so its token may have been used.
func TestAnAttemptDoesNotAdoptAnotherOnesKey(t *testing.T) {
	e := testserver.SharedEtcd(t)
	l, c, name := openPatient(t, e), client(t, e.Addr()), t.Name()
	kept := acquire(t, l, name+"/kept")
	lock := acquire(t, l, name)
	key := queue(t, c, name)[0]
	release(t, lock)
	left, err := c.Put(long(t), string(key.Key), string(key.Value), clientv3.WithLease(clientv3.LeaseID(key.Lease)))
	require.NoError(t, err)
	lock = testlock.Try(t, l, name)
	require.Greater(t, int64(lock.Token())>>12, left.Header.Revision)
	release(t, lock)
	empty(t, c, name)
	release(t, kept)
}

// A full server refuses every transaction that could write a key, such as a tombstone.
func TestLocksAreRenewedAndReleasedOnAFullServer(t *testing.T) {
	t.Parallel()
	e := testserver.StartEtcd(t)
	c := client(t, e.Addr())
	alarm := func(action pb.AlarmRequest_AlarmAction) {
		_, err := pb.NewMaintenanceClient(c.ActiveConnection()).Alarm(long(t), &pb.AlarmRequest{Action: action, Alarm: pb.AlarmType_NOSPACE})
		require.NoError(t, err)
	}
	lostReply := status.Error(codes.Unavailable, "the reply is lost") // so the release needs a tombstone
	renewed := new(renewals)
	busy := tapped(t, e, appliedBut("a", lostReply), fencelock.TTL(time.Hour), renewed.of("kept"))
	l := tapped(t, e, appliedBut("b", lostReply))
	kept, a, b := acquire(t, busy, "kept"), acquire(t, busy, "a"), acquire(t, l, "b")
	alarm(pb.AlarmRequest_ACTIVATE)

	release(t, b)
	empty(t, c, "b")
	require.ErrorIs(t, a.Release(long(t)), rpctypes.ErrNoSpace, "its lease is in use, so the tombstone is still needed")
	empty(t, c, "a")
	_, err := l.Acquire(long(t), "b")
	require.ErrorIs(t, err, rpctypes.ErrNoSpace)
	renewed.trigger(t, kept)

	alarm(pb.AlarmRequest_DEACTIVATE)
	release(t, a)
	require.Len(t, keys(t, c, "fencelock/a%cancelled-"), 1)
	require.Greater(t, testlock.Cycle(t, l, "b"), b.Token())
	release(t, kept)
}

func TestAReleaseFailsIfAFullServerDoesNotDeleteTheKey(t *testing.T) {
	t.Parallel()
	e, name := testserver.SharedEtcd(t), testargs.Name()
	var deletions atomic.Int32
	var recovered atomic.Bool
	l := tapped(t, e, refuses(func(txn *pb.TxnRequest) error {
		switch {
		case !deletes(txn, name) || recovered.Load():
			return nil
		case deletions.Add(1)%2 == 1:
			return rpctypes.ErrGRPCNoSpace
		}
		return rpctypes.ErrGRPCRequestTooManyRequests // for the repetition without a tombstone
	}), fencelock.TTL(time.Hour))
	require.ErrorIs(t, acquire(t, l, name).Release(long(t)), rpctypes.ErrTooManyRequests)
	recovered.Store(true)
	empty(t, client(t, e.Addr()), name)
}

// The server applies the transactions that are under way when it reaches its quota, and answers
// them with an error.
func TestNoKeyStaysWhenTheServerReachesItsQuota(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	e := testserver.StartEtcd(t, "--quota-backend-bytes=500000")
	l, c := open(t, one(e)), client(t, e.Addr())
	kept, ctx := acquire(t, l, "kept"), long(t)
	errs := make([]error, 64)
	var all sync.WaitGroup
	for i := range errs {
		all.Go(func() {
			for errs[i] == nil {
				time.Sleep(rand.N(5 * time.Millisecond)) // or all would acquire together, and release together
				errs[i] = testlock.Once(ctx, l, fmt.Sprint(i))
			}
		})
	}
	all.Wait()
	for _, err := range errs {
		require.ErrorIs(t, err, rpctypes.ErrNoSpace)
	}
	for i := range errs {
		empty(t, c, fmt.Sprint(i))
	}
	release(t, kept)
}
