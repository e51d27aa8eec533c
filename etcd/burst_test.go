package etcd_test

import (
	"context"
	"path"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// The last calls wait for their turn for longer than a request may go unanswered.
func TestABurstIsNotTakenForSilence(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	p := testserver.NewProxy(t, testserver.SharedEtcd(t).Addr())
	p.Delay(testserver.ToClient, 500*time.Millisecond, 0)
	failures := testlock.TryAtOnce(t, open(t, []string{p.Addr()}, fencelock.TTL(10*time.Second)), 1500)
	p.Delay(testserver.ToClient, 0, 0)
	if len(failures) > 0 {
		t.Errorf("%d calls have failed, the first with: %v", len(failures), failures[0])
	}
}

// If each call got the whole limit after its turn, the test would take four minutes.
func TestABurstEndsIfItsRequestsGetNoAnswer(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	const calls = 1500
	var silent atomic.Bool
	l := tapped(t, testserver.SharedEtcd(t), grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string,
		request, reply any, cc *grpc.ClientConn, call grpc.UnaryInvoker, opts ...grpc.CallOption,
	) error {
		if silent.Load() && path.Base(method) == "Txn" {
			<-ctx.Done()
			return status.FromContextError(ctx.Err()).Err()
		}
		return call(ctx, method, request, reply, cc, opts...)
	}), fencelock.TTL(10*time.Second))
	silent.Store(true)
	failures := testlock.TryAtOnce(t, l, calls)
	silent.Store(false)
	require.Len(t, failures, calls)
	require.ErrorContains(t, failures[calls-1], "no answer")
}
