package etcd_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/testlock"
	"github.com/fencelock/fencelock/internal/testserver"
)

func TestALockOnANewNameTakesTwoRoundTrips(t *testing.T) {
	var mu sync.Mutex
	var answered []string // a request that a busy machine gives up and repeats counts once
	l := tapped(t, testserver.SharedEtcd(t), grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, request, answer any,
		cc *grpc.ClientConn, call grpc.UnaryInvoker, opts ...grpc.CallOption,
	) error {
		err := call(ctx, method, request, answer, cc, opts...)
		if ctx.Err() == nil {
			mu.Lock()
			defer mu.Unlock()
			answered = append(answered, method)
		}
		return err
	}), fencelock.TTL(time.Hour))
	take := func() (methods []string) {
		mu.Lock()
		defer mu.Unlock()
		methods, answered = answered, nil
		return methods
	}
	testlock.Cycle(t, l, t.Name()) // gets the lease
	take()
	for i := range 10 {
		lock := acquire(t, l, fmt.Sprint(t.Name(), i))
		require.Equal(t, []string{"/etcdserverpb.KV/Txn"}, take(), "acquire")
		release(t, lock)
		require.Equal(t, []string{"/etcdserverpb.KV/Txn"}, take(), "release")
	}
}
