package etcd_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/etcd"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// While a member is replaced, its address leads to a learner, and gets its share of the requests.
func TestALearnerAmongTheEndpointsFailsNoJob(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	const processes, jobs = 4, 20
	voter := testserver.StartEtcd(t)
	learner, ctx := voter.AddLearner(), long(t)
	errs := make([]error, processes)
	var all sync.WaitGroup
	for i := range processes {
		c := client(t, voter.Addr(), learner.Addr())
		l, err := etcd.New(c)
		l = testlock.Open(t, l, err)
		fence, err := etcd.NewFence(c)
		require.NoError(t, err)
		job := func(ctx context.Context, token fencelock.Token) error {
			if _, failure := fence.Get(ctx, "n", token, "data"); failure != nil {
				return failure
			}
			return fence.Put(ctx, "n", token, "data", "x")
		}
		all.Go(func() {
			for range jobs {
				errs[i] = errors.Join(errs[i], fencelock.WithLock(ctx, l, "n", job))
			}
		})
	}
	all.Wait()
	require.NoError(t, errors.Join(errs...))
	require.EqualValues(t, processes*jobs, keys(t, client(t, voter.Addr()), "data")[0].Version)
	require.Positive(t, learner.Metric("grpc_server_handled_total", "FailedPrecondition")+
		learner.Metric("etcd_network_client_grpc_received_bytes_total"), "no request has reached the learner")
}

// failingTxns returns a client whose next transaction fails with the error that is stored in next.
// If applied is true, the server has run that transaction.
func failingTxns(t *testing.T, next *atomic.Pointer[error], applied bool) *clientv3.Client {
	fail := func(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn,
		invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
	) error {
		if !strings.HasSuffix(method, "/Txn") {
			return invoke(ctx, method, req, reply, conn, opts...)
		}
		failure := next.Swap(nil)
		if failure == nil {
			return invoke(ctx, method, req, reply, conn, opts...)
		}
		if applied {
			_ = invoke(ctx, method, req, reply, conn, opts...)
		}
		return *failure
	}
	return configured(t, clientv3.Config{
		Endpoints: one(testserver.SharedEtcd(t)), DialOptions: []grpc.DialOption{grpc.WithChainUnaryInterceptor(fail), patient},
	})
}

func TestAWriteThatALearnerHasRefusedIsSentAgain(t *testing.T) {
	t.Parallel()
	for _, code := range []codes.Code{codes.Unavailable, codes.FailedPrecondition} { // etcd 3.5 and 3.6
		var next atomic.Pointer[error]
		c, prefix := failingTxns(t, &next, false), testserver.Prefix(t)+code.String()
		fence, err := etcd.NewFence(c, fencelock.Prefix(prefix))
		require.NoError(t, err)
		next.Store(new(status.Error(code, "etcdserver: rpc not supported for learner")))
		require.NoError(t, fence.Put(long(t), "n", 1, prefix+"data", "x"))
		require.Nil(t, next.Load())
		require.EqualValues(t, 1, keys(t, c, prefix+"data")[0].Version)
	}
}

// The member may have passed the request on before it stopped.
func TestOnlyAFencedWriteFailsAtAMemberThatIsBeingRemoved(t *testing.T) {
	t.Parallel()
	var next atomic.Pointer[error]
	stopped := status.Error(codes.Unknown, "raft: stopped")
	c, prefix := failingTxns(t, &next, true), testserver.Prefix(t)
	l, err := etcd.New(c, fencelock.Prefix(prefix), fencelock.TTL(time.Hour)) // no renewal may get the error
	l = testlock.Open(t, l, err)
	fence, err := etcd.NewFence(c, fencelock.Prefix(prefix))
	require.NoError(t, err)

	next.Store(&stopped)
	lock := acquire(t, l, "n")
	next.Store(&stopped)
	require.NoError(t, fence.Admit(long(t), "n", lock.Token()))
	next.Store(&stopped)
	require.ErrorContains(t, fence.Put(long(t), "n", lock.Token(), prefix+"data", "x"), "raft: stopped")
	require.EqualValues(t, 1, keys(t, c, prefix+"data")[0].Version, "the write was repeated")
	next.Store(&stopped)
	release(t, lock)
}

// besideALearner returns a client that has every second request of each kind refused, beginning with
// the first, as if a learner got it.
func besideALearner(t *testing.T, code codes.Code) *clientv3.Client {
	var mu sync.Mutex
	requests := map[string]int{}
	refusal := func(method string) error {
		mu.Lock()
		defer mu.Unlock()
		if requests[method]++; requests[method]%2 == 0 {
			return nil
		}
		return status.Error(code, "etcdserver: rpc not supported for learner")
	}
	unary := func(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn,
		invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
	) error {
		if err := refusal(method); err != nil {
			return err
		}
		return invoke(ctx, method, req, reply, conn, opts...)
	}
	stream := func(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string,
		open grpc.Streamer, opts ...grpc.CallOption,
	) (grpc.ClientStream, error) {
		if err := refusal(method); err != nil {
			return nil, err
		}
		return open(ctx, desc, conn, method, opts...)
	}
	return configured(t, clientv3.Config{
		Endpoints:   one(testserver.SharedEtcd(t)),
		DialOptions: []grpc.DialOption{grpc.WithChainUnaryInterceptor(unary), patient, grpc.WithChainStreamInterceptor(stream)},
	})
}

func TestEveryRequestThatALearnerHasRefusedIsSentAgain(t *testing.T) {
	t.Parallel()
	for _, code := range []codes.Code{codes.Unavailable, codes.FailedPrecondition} { // etcd 3.5 and 3.6
		prefix := fencelock.Prefix(testserver.Prefix(t) + code.String())
		newLocker := func() *etcd.Locker {
			l, err := etcd.New(besideALearner(t, code), prefix)
			return testlock.Open(t, l, err)
		}
		l, ctx := newLocker(), long(t)
		lock := acquire(t, l, "n")
		_, err := newLocker().TryAcquire(ctx, "n")
		require.ErrorIs(t, err, fencelock.ErrHeld)
		require.ErrorIs(t, testlock.FailToAcquire(t, newLocker(), "n", time.Second), fencelock.ErrHeld)

		held, err := l.Status(ctx, "n")
		require.NoError(t, err)
		require.Equal(t, lock.Token(), held.Token)
		for _, err = range l.List(ctx, "") {
			require.NoError(t, err)
		}
		release(t, lock)
		release(t, testlock.Acquire(t, l, "kept", fencelock.MinHold(time.Minute)))

		tokens, err := etcd.NewTokens(besideALearner(t, code), prefix)
		require.NoError(t, err)
		_, err = tokens.Next(ctx, "n")
		require.NoError(t, err)
		require.NoError(t, l.Close(ctx))
	}
}
