package zk_test

import (
	"context"
	"testing"

	gozk "github.com/go-zookeeper/zk"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testargs"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/zk"
)

func TestArgumentsOfTheLockerMayBeReused(t *testing.T) {
	t.Parallel()
	z := testserver.SharedZooKeeper(t)
	testargs.RunLocker(t, func(opts ...fencelock.Option) testargs.Locker {
		var buf testargs.Buffer
		defer buf.Overwrite()
		return open(t, []string{buf.String(z.Addr())}, append(opts,
			zk.Auth(buf.String("digest"), buf.Bytes("user:password")),
			zk.ACL(gozk.ACL{Perms: gozk.PermAll, Scheme: buf.String("world"), ID: buf.String("anyone")}),
		)...)
	})
}

func TestArgumentsOfTheFenceMayBeReused(t *testing.T) {
	t.Parallel()
	c := client(t, testserver.SharedZooKeeper(t).Addr())
	f, err := zk.NewFence(c, fencelock.Prefix(""))
	require.NoError(t, err)
	testargs.RunFence(t, testargs.Name(), f.Admit)
	path := newNode(t, c, "/"+testargs.Name())
	newNode(t, c, testargs.Overwritten(path))
	testargs.RunWrites(t, path, testargs.Store{
		Write: func(ctx context.Context, buf *testargs.Buffer, key string, token fencelock.Token, value string) error {
			return f.Set(ctx, buf.String(key), token, buf.String(key), buf.Bytes(value))
		},
		Read: func(key string) string { return dataOf(t, c, key) },
	})
}

func TestArgumentsOfTheTokenSourceMayBeReused(t *testing.T) {
	t.Parallel()
	source, err := zk.NewTokens(client(t, testserver.SharedZooKeeper(t).Addr()), fencelock.Prefix(""))
	require.NoError(t, err)
	testargs.RunTokens(t, source)
}

func TestArgumentsOfAnAbandonedMultiMayBeReused(t *testing.T) {
	t.Parallel()
	c := client(t, testserver.SharedZooKeeper(t).Addr())
	path := newNode(t, c, "/"+testargs.Name())
	newNode(t, c, path+"/old")
	ctx, late := newLateClient(t, c)
	f, err := zk.NewFence(late)
	require.NoError(t, err)

	var buf testargs.Buffer
	acl := []gozk.ACL{{Perms: gozk.PermAll, Scheme: buf.String("world"), ID: buf.String("anyone")}}
	check := &gozk.CheckVersionRequest{Path: buf.String(path)}
	set := &gozk.SetDataRequest{Path: buf.String(path), Data: buf.Bytes("set")}
	create := &gozk.CreateRequest{Path: buf.String(path + "/new"), Data: buf.Bytes("created"), Acl: acl}
	remove := &gozk.DeleteRequest{Path: buf.String(path + "/old")}
	_, err = f.Multi(ctx, buf.String(path), 1, check, set, create, remove)
	require.ErrorIs(t, err, context.Canceled)
	buf.Overwrite()
	clear(acl)
	check.Version, set.Version, remove.Version, create.Flags = 9, 9, 9, gozk.FlagSequence

	require.NoError(t, late.send())
	require.Equal(t, "set", dataOf(t, c, path))
	require.Equal(t, "created", dataOf(t, c, path+"/new"))
}

func TestMultiRefusesWhatItCannotCopy(t *testing.T) {
	f, err := zk.NewFence(&lateClient{}) // without a connection, any request would panic
	require.NoError(t, err)
	for _, op := range []any{nil, "/path", gozk.SetDataRequest{}} {
		_, err = f.Multi(t.Context(), "a", 1, &gozk.DeleteRequest{}, op)
		require.ErrorContains(t, err, "operation 1")
	}
}
