package etcd_test

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/etcd"
	"github.com/fencelock/fencelock/internal/test/testargs"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// A pause of the process outlasts the lease that is to keep the key.
func TestAReleaseSucceedsIfMinHoldEndsDuringIt(t *testing.T) {
	t.Parallel()
	e := testserver.SharedEtcd(t)
	admin := client(t, e.Addr())
	var releasing atomic.Bool
	l := tapped(t, e, answers(func(_, answer any) {
		if granted, ok := answer.(*pb.LeaseGrantResponse); ok && releasing.Swap(false) {
			_, err := admin.Revoke(long(t), clientv3.LeaseID(granted.ID))
			assert.NoError(t, err)
		}
	}))
	lock := acquire(t, l, t.Name(), fencelock.MinHold(time.Hour))
	releasing.Store(true)
	require.NoError(t, lock.Release(long(t)))
	require.Empty(t, queue(t, admin, t.Name()))
}

// Without its tombstone, a late duplicate of the first request could take the lock after MinHold.
func TestAReleaseWithMinHoldRepeatsARefusedTombstone(t *testing.T) {
	t.Parallel()
	e, name := testserver.SharedEtcd(t), testargs.Name()
	admin, tombstones := client(t, e.Addr()), etcd.CancelledPrefix("fencelock/"+name)
	var stuck, refused atomic.Bool
	l := tapped(t, e, refuses(func(txn *pb.TxnRequest) error {
		switch {
		case creates(txn, name) && !stuck.Swap(true):
			return status.Error(codes.Unavailable, "the member hangs")
		case writes(txn, tombstones) && !refused.Swap(true):
			return rpctypes.ErrGRPCRequestTooManyRequests
		}
		return nil
	}), fencelock.TTL(time.Hour))
	acquire(t, l, name+"/other") // keeps the lease alive
	lock := acquire(t, l, name, fencelock.MinHold(time.Hour))
	_ = lock.Release(long(t)) // it may report the refusal, and goes on in the background
	release(t, lock)
	require.True(t, refused.Load())
	require.Len(t, keys(t, admin, tombstones), 1)
}

// etcdctl make-mirror copies keys without their leases, so only Break can end such a lock.
func TestBreakEndsAKeptLockThatWasCopiedWithoutItsLease(t *testing.T) {
	t.Parallel()
	e := testserver.SharedEtcd(t)
	l, admin, name := open(t, one(e)), client(t, e.Addr()), t.Name()
	lock := acquire(t, l, name, fencelock.MinHold(time.Hour))
	release(t, lock)
	kept := queue(t, admin, name)[0]
	_, err := admin.Put(long(t), string(kept.Key), string(kept.Value))
	require.NoError(t, err)

	require.NoError(t, l.Break(long(t), name, lock.Token()))
	require.Empty(t, queue(t, admin, name))
}
