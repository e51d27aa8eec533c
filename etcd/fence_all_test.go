package etcd_test

import (
	"context"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/etcd"
	"github.com/fencelock/fencelock/internal/test/testfence"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

func TestTxnAll(t *testing.T) {
	t.Parallel()
	testfence.RunSeveralNames(t, func(t *testing.T) testfence.Store {
		var sent atomic.Int64
		count := grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, req, reply any,
			conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
		) error {
			sent.Add(1)
			return invoke(ctx, method, req, reply, conn, opts...)
		})
		c := configured(t, clientv3.Config{Endpoints: one(testserver.SharedEtcd(t)), DialOptions: []grpc.DialOption{count}})
		prefix := testserver.Prefix(t)
		f, err := etcd.NewFence(c, fencelock.Prefix(prefix))
		require.NoError(t, err)
		data := prefix + "data"
		write := func(f *etcd.Fence) testfence.WriteAll {
			return func(ctx context.Context, names []string, tokens []fencelock.Token) error {
				_, failure := f.TxnAll(ctx, names, tokens, nil, []clientv3.Op{clientv3.OpPut(data, "")}, nil)
				return failure
			}
		}
		_, err = c.Put(long(t), data, "")
		require.NoError(t, err)
		return testfence.Store{
			Read: func(ctx context.Context, name string, token fencelock.Token) error {
				_, failure := f.Get(ctx, name, token, data)
				return failure
			},
			Write: write(f), WriteStrict: write(f.Strict()),
			Writes: func() int { return int(keys(t, c, data)[0].Version) - 1 },
			Sent:   func() int { return int(sent.Load()) },
		}
	})
}

func TestTxnAllLeavesTheOperationsThatItsCommentPromises(t *testing.T) {
	t.Parallel()
	f, err := etcd.NewFence(client(t, testserver.SharedEtcd(t).Addr()), fencelock.Prefix(testserver.Prefix(t)))
	require.NoError(t, err)
	var names []string
	for n := 1; n <= 63; n++ {
		if names = append(names, strconv.Itoa(n)); n > 2 && n < 63 {
			continue
		}
		tokens := slices.Repeat([]fencelock.Token{fencelock.Token(n)}, n)
		gets := slices.Repeat([]clientv3.Op{clientv3.OpGet("data")}, 128-2*n)
		_, err = f.Strict().TxnAll(long(t), names, tokens, nil, gets, nil)
		require.ErrorIs(t, err, rpctypes.ErrTooManyOps)
		_, err = f.Strict().TxnAll(long(t), names, tokens, nil, gets[1:], nil)
		require.NoError(t, err)
	}
}

// The two writes have only the later name in common.
func TestAnAbandonedWriteDoesNotComeBackUnderAnyName(t *testing.T) {
	t.Parallel()
	for _, names := range [][2][]string{{{"a", "z"}, {"z"}}, {{"z"}, {"a", "z"}}, {{"a", "z"}, {"b", "z"}}} {
		e, prefix := testserver.SharedEtcd(t), testserver.Prefix(t)
		come, result := make(chan struct{}), make(chan *pb.TxnResponse, 1)
		abandoned, abandon := context.WithCancel(long(t))
		c := configured(t, clientv3.Config{Endpoints: one(e), DialOptions: []grpc.DialOption{delayedIf(func(txn *pb.TxnRequest) bool {
			yours := txn.Success[0].GetRequestTxn()
			late := yours != nil && string(yours.Success[0].GetRequestPut().Value) == "abandoned"
			if late {
				abandon()
			}
			return late
		}, come, result)}})
		put := func(ctx context.Context, f *etcd.Fence, names []string, value string) error {
			_, err := f.TxnAll(ctx, names, slices.Repeat([]fencelock.Token{7}, len(names)), nil, []clientv3.Op{clientv3.OpPut(prefix+"data", value)}, nil)
			return err
		}
		f, err := etcd.NewFence(c, fencelock.Prefix(prefix))
		require.NoError(t, err)
		require.NoError(t, put(long(t), f, names[0], "first"))
		require.ErrorIs(t, put(abandoned, f, names[0], "abandoned"), context.Canceled)
		require.NoError(t, put(long(t), f, names[1], "later"))
		close(come)
		require.False(t, (<-result).Succeeded, names)

		other, err := etcd.NewFence(c, fencelock.Prefix(prefix))
		require.NoError(t, err)
		require.NoError(t, put(long(t), other, []string{"c", "z"}, "other"), "it adopts the generation of its later name")
	}
}
