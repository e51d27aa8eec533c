package etcd_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/elect"
	"github.com/fencelock/fencelock/etcd"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// refusesToDelete answers each request to delete a key of name with refusal while refusing is true.
func refusesToDelete(name string, refusal error, refusing func() bool) grpc.DialOption {
	return grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string,
		request, answer any, cc *grpc.ClientConn, call grpc.UnaryInvoker, opts ...grpc.CallOption,
	) error {
		if txn, ok := request.(*pb.TxnRequest); ok && deletes(txn, name) && refusing() {
			return refusal
		}
		return call(ctx, method, request, answer, cc, opts...)
	})
}

// refuses answers a transaction with the error that refusal returns for it, if there is one.
func refuses(refusal func(*pb.TxnRequest) error) grpc.DialOption {
	return grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string,
		request, answer any, cc *grpc.ClientConn, call grpc.UnaryInvoker, opts ...grpc.CallOption,
	) error {
		if txn, ok := request.(*pb.TxnRequest); ok {
			if err := refusal(txn); err != nil {
				return err
			}
		}
		return call(ctx, method, request, answer, cc, opts...)
	})
}

// withhold takes the permissions of EtcdUser away, until allow is called.
func withhold(t *testing.T, root *clientv3.Client) (allow func()) {
	t.Helper()
	const role, first, end = testserver.EtcdUser, "fencelock/", "fencelock0"
	_, err := root.RoleRevokePermission(long(t), role, first, end)
	require.NoError(t, err)
	return func() {
		readWrite := clientv3.PermissionType(clientv3.PermReadWrite)
		_, err := root.RoleGrantPermission(long(t), role, first, end, readWrite)
		require.NoError(t, err)
	}
}

// onBothVersions runs test on a server with passwords and, without -short, on etcd 3.4.16, which
// accepts heartbeats from a user whose other requests it refuses.
func onBothVersions(t *testing.T, test func(*testing.T, *testserver.Etcd, *clientv3.Client)) {
	t.Run("Recent", func(t *testing.T) {
		t.Parallel()
		e, root := withPassword(t)
		test(t, e, root)
	})
	t.Run("3.4.16", func(t *testing.T) {
		if testing.Short() {
			t.Skip("long: make test-long runs it")
		}
		t.Parallel()
		e := testserver.StartOldEtcd(t)
		e.RequirePassword("fencelock/")
		test(t, e, loggedIn(t, e, "root"))
	})
}

// The user loses its permission for a moment. Another lock keeps the lease, and so the key, alive.
func TestARefusedReleaseIsRepeated(t *testing.T) {
	t.Parallel()
	onBothVersions(t, func(t *testing.T, e *testserver.Etcd, root *clientv3.Client) {
		l := openAs(t, e, fencelock.TTL(time.Hour))
		other, exclusive := acquire(t, l, "other"), acquire(t, l, "exclusive")
		shared := acquire(t, l, "shared", fencelock.Shared())
		allow := withhold(t, root)
		require.Error(t, exclusive.Release(long(t))) // the refusal or, in a stall, a timeout
		require.Error(t, shared.Release(long(t)))
		allow()
		empty(t, root, "exclusive")
		empty(t, root, "shared")
		release(t, exclusive)
		release(t, other)
	})
}

// campaign takes part in an election until the test ends. As the leader, it does nothing.
func campaign(t *testing.T, l fencelock.Locker, name string) *elect.Election {
	election := elect.New(l, name)
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		err := election.Run(t.Context(), func(ctx context.Context, _ fencelock.Token) error {
			<-ctx.Done()
			return ctx.Err()
		})
		assert.ErrorIs(t, err, context.Canceled, "Run goes on trying")
	})
	return election
}

// etcd 3.4 accepts the heartbeats of a client without a user, but refuses its release.
func TestAnotherProcessLeadsAfterAuthenticationIsTurnedOn(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	const ttl = 18 * time.Second // the pauses of an election are too short to make it idle
	e := testserver.StartOldEtcd(t)
	c := client(t, e.Addr())
	l, err := etcd.New(c, fencelock.TTL(ttl))
	testlock.Open(t, l, err)
	t.Cleanup(func() { _ = c.Close() }) // or Close would try to revoke the lease for a TTL
	old := campaign(t, l, "leader")
	eventually(t, old.IsLeader, "the process without a user leads")

	e.RequirePassword("fencelock/")
	next := campaign(t, openAs(t, e), "leader")
	require.Eventually(t, next.IsLeader, 4*ttl, 50*time.Millisecond, "the old lease must end")
	require.False(t, old.IsLeader())
}

// The old leader goes on trying with its old password. That must not keep its lease alive.
func TestAnotherProcessLeadsAfterThePasswordHasChanged(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	onBothVersions(t, func(t *testing.T, e *testserver.Etcd, root *clientv3.Client) {
		const ttl = 18 * time.Second // the pauses of an election are too short to make it idle
		c := loggedIn(t, e, testserver.EtcdUser)
		var renewed atomic.Bool
		observe := fencelock.Observe(func(_ context.Context, event fencelock.Event) {
			if event.Kind == fencelock.EventRenew && event.Err == nil {
				renewed.Store(true)
			}
		})
		l, err := etcd.New(c, fencelock.TTL(ttl), observe)
		testlock.Open(t, l, err)
		t.Cleanup(func() { _ = c.Close() }) // or Close would try to revoke the lease for a TTL
		old := campaign(t, l, "leader")
		// The server checks the password of heartbeats only when their stream is opened.
		eventually(t, renewed.Load, "the first process leads, and has a stream for heartbeats")

		_, err = root.UserChangePassword(long(t), testserver.EtcdUser, "new")
		require.NoError(t, err)
		l, err = etcd.New(configured(t, clientv3.Config{
			Endpoints: one(e), Username: testserver.EtcdUser, Password: "new",
		}))
		next := campaign(t, testlock.Open(t, l, err), "leader")
		require.Eventually(t, next.IsLeader, 4*ttl, 50*time.Millisecond, "the next process leads")
		require.False(t, old.IsLeader())
	})
}

func TestARefusedUndoIsRepeated(t *testing.T) {
	t.Parallel()
	e := testserver.SharedEtcd(t)
	c, name := client(t, e.Addr()), t.Name()
	var refused atomic.Bool
	once := func() bool { return !refused.Swap(true) }
	l := tapped(t, e, refusesToDelete(name, rpctypes.ErrGRPCPermissionDenied, once))
	other, lock := acquire(t, l, name+"/other"), acquire(t, open(t, one(e)), name)
	ctx, cancel := context.WithCancel(long(t))
	gaveUp := make(chan error)
	go func() { gaveUp <- testlock.Once(ctx, l, name) }()
	eventually(t, func() bool { return len(queue(t, c, name)) == 2 }, "the waiter queues")
	cancel()
	require.ErrorIs(t, <-gaveUp, context.Canceled)
	eventually(t, refused.Load, "the undo is refused")
	release(t, lock)
	empty(t, c, name)
	release(t, other)
}

// The refusal lasts, so only the end of the lease deletes the key. An old server still accepts
// heartbeats, and a process that goes on trying would send them for ever.
func TestNewAttemptsDoNotKeepARefusedReleaseAlive(t *testing.T) {
	t.Parallel()
	e := testserver.SharedEtcd(t)
	c := client(t, e.Addr())
	for what, refusal := range map[string]error{
		"Permission": rpctypes.ErrGRPCPermissionDenied,
		"Password":   rpctypes.ErrGRPCAuthFailed,
		"NoUser":     rpctypes.ErrGRPCUserEmpty, // authentication has just been turned on
	} {
		t.Run(what, func(t *testing.T) {
			var allowed atomic.Bool
			name, next := t.Name()+"/refused", t.Name()+"/next"
			refusing := func() bool { return !allowed.Load() }
			l := tapped(t, e, refusesToDelete(name, refusal, refusing), fencelock.TTL(time.Hour))
			defer allowed.Store(true) // or Close would wait for the end of the lease
			require.ErrorIs(t, acquire(t, l, name).Release(long(t)), rpctypes.Error(refusal))
			acquire(t, l, next)
			require.NotEqual(t, queue(t, c, name)[0].Lease, queue(t, c, next)[0].Lease)
		})
	}
}

func TestARefusedReleaseWithMinHoldEndsWithTheLease(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	e, root := withPassword(t)
	l := openAs(t, e, fencelock.TTL(briefTTL))
	lock := acquire(t, l, "n", fencelock.MinHold(time.Hour))
	withhold(t, root)
	require.ErrorIs(t, lock.Release(long(t)), rpctypes.ErrPermissionDenied)
	require.NoError(t, l.Close(long(t)))
	require.ErrorIs(t, lock.Release(long(t)), fencelock.ErrLost, "MinHold was not kept")
}
