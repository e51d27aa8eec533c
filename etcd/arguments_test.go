package etcd_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/etcd"
	"github.com/fencelock/fencelock/internal/test/testargs"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

func TestArgumentsOfTheLockerMayBeReused(t *testing.T) {
	t.Parallel()
	testargs.RunLocker(t, func(opts ...fencelock.Option) testargs.Locker {
		return open(t, one(testserver.SharedEtcd(t)), opts...)
	})
}

func TestArgumentsOfTheFenceMayBeReused(t *testing.T) {
	t.Parallel()
	c := client(t, testserver.SharedEtcd(t).Addr())
	f, err := etcd.NewFence(c, fencelock.Prefix(""))
	require.NoError(t, err)
	testargs.RunFence(t, testargs.Name(), f.Admit)
	read := func(key string) string {
		resp, failure := c.Get(t.Context(), key)
		require.NoError(t, failure)
		require.Len(t, resp.Kvs, 1)
		return string(resp.Kvs[0].Value)
	}
	testargs.RunWrites(t, testargs.Name(), testargs.Store{
		Write: func(ctx context.Context, buf *testargs.Buffer, key string, token fencelock.Token, value string) error {
			return f.Put(ctx, buf.String(key), token, buf.String(key), buf.String(value))
		},
		Read: read,
	})
	testargs.RunWrites(t, testargs.Name(), testargs.Store{
		Write: func(ctx context.Context, buf *testargs.Buffer, key string, token fencelock.Token, value string) error {
			thens := []clientv3.Op{clientv3.OpPut(buf.String(key), "")}
			thens[0].WithValueBytes(buf.Bytes(value))
			defer clear(thens)
			_, failure := f.Txn(ctx, buf.String(key), token, nil, thens, nil)
			return failure
		},
		Read: read,
	})

	var buf testargs.Buffer
	name := testargs.Name()
	require.NoError(t, f.Strict().Put(t.Context(), name, 1, name, ""))
	err = f.Strict().Put(t.Context(), buf.String(name), 1, name, "")
	buf.Overwrite()
	testargs.RequireStale(t, err, name)
}

func TestArgumentsOfTheTokenSourceMayBeReused(t *testing.T) {
	t.Parallel()
	source, err := etcd.NewTokens(client(t, testserver.SharedEtcd(t).Addr()), fencelock.Prefix(""))
	require.NoError(t, err)
	testargs.RunTokens(t, source)
}
