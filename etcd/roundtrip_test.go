package etcd_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/etcd"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// recorder returns an option for a client, and a function that returns the methods that the client
// has called since the last time.
func recorder() (record grpc.DialOption, take func() []string) {
	var mu sync.Mutex
	var answered []string
	record = grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, request, answer any,
		cc *grpc.ClientConn, call grpc.UnaryInvoker, opts ...grpc.CallOption,
	) error {
		err := call(ctx, method, request, answer, cc, opts...)
		mu.Lock()
		defer mu.Unlock()
		answered = append(answered, method)
		return err
	})
	return record, func() (methods []string) {
		mu.Lock()
		defer mu.Unlock()
		methods, answered = answered, nil
		return methods
	}
}

func TestALockOnANewNameTakesTwoRoundTrips(t *testing.T) {
	record, take := recorder()
	l := tapped(t, testserver.SharedEtcd(t), record, fencelock.TTL(time.Hour))
	testlock.Cycle(t, l, t.Name()) // gets the lease
	take()
	for i := range 10 {
		lock := acquire(t, l, fmt.Sprint(t.Name(), i))
		require.Equal(t, []string{"/etcdserverpb.KV/Txn"}, take(), "acquire")
		release(t, lock)
		require.Equal(t, []string{"/etcdserverpb.KV/Txn"}, take(), "release")
	}
}

// Lock, read, write and release take as many requests as they would without a fence.
func TestAFencedJobTakesFourRoundTrips(t *testing.T) {
	record, take := recorder()
	c := configured(t, clientv3.Config{Endpoints: one(testserver.SharedEtcd(t)), DialOptions: []grpc.DialOption{record, patient}})
	prefix := testserver.Prefix(t)
	l, err := etcd.New(c, fencelock.Prefix(prefix), fencelock.TTL(time.Hour))
	testlock.Cycle(t, testlock.Open(t, l, err), "first") // gets the lease
	fence, err := etcd.NewFence(c, fencelock.Prefix(prefix))
	require.NoError(t, err)
	for _, name := range []string{"a", "b", "a"} {
		take()
		require.NoError(t, fencelock.WithLock(long(t), l, name, func(ctx context.Context, token fencelock.Token) error {
			if _, failed := fence.Get(ctx, name, token, prefix+"data"); failed != nil {
				return failed
			}
			return fence.Put(ctx, name, token, prefix+"data", "value")
		}))
		require.Len(t, take(), 4, name)
	}
}
