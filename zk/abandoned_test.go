package zk_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	gozk "github.com/go-zookeeper/zk"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testargs"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/zk"
)

// lateClient holds its first Multi back until send is called.
type lateClient struct {
	zk.Client
	used    atomic.Bool
	onFirst func()
	resume  chan struct{}
	result  chan error
}

// newLateClient also returns a ctx that ends when the first Multi is called.
func newLateClient(t *testing.T, c zk.Client) (context.Context, *lateClient) {
	ctx, cancel := context.WithCancel(long(t))
	late := &lateClient{Client: c, onFirst: cancel, resume: make(chan struct{}), result: make(chan error, 1)}
	t.Cleanup(func() { close(late.resume) })
	return ctx, late
}

func (c *lateClient) Multi(ops ...any) ([]gozk.MultiResponse, error) {
	if c.used.Swap(true) {
		return c.Client.Multi(ops...)
	}
	c.onFirst()
	<-c.resume
	results, err := c.Client.Multi(ops...)
	c.result <- err
	return results, err
}

func (c *lateClient) send() error {
	c.resume <- struct{}{}
	return <-c.result
}

func newNode(t *testing.T, c *gozk.Conn, path string) string {
	t.Helper()
	_, err := c.Create(path, nil, gozk.FlagPersistent, gozk.WorldACL(gozk.PermAll))
	require.NoError(t, err)
	return path
}

func dataOf(t *testing.T, c *gozk.Conn, path string) string {
	t.Helper()
	data, _, err := c.Get(path)
	require.NoError(t, err)
	return string(data)
}

func TestAnAbandonedWriteCannotOverwriteALaterOne(t *testing.T) {
	t.Parallel()
	c := client(t, testserver.SharedZooKeeper(t).Addr())
	path := newNode(t, c, "/"+testargs.Name())
	direct, err := zk.NewFence(c)
	require.NoError(t, err)
	// After the first write of a token, its other writes leave the version of the fence as it is.
	require.NoError(t, direct.Set(long(t), path, 1, path, []byte("first")))
	ctx, late := newLateClient(t, c)
	f, err := zk.NewFence(late)
	require.NoError(t, err)
	require.ErrorIs(t, f.Set(ctx, path, 1, path, []byte("abandoned")), context.Canceled)

	later, patient := make(chan error, 1), long(t)
	go func() { later <- f.Set(patient, path, 1, path, []byte("later")) }()
	require.NoError(t, f.Admit(long(t), testargs.Name(), 1), "other names do not wait")
	impatient, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	gaveUp := f.Strict().Admit(impatient, path, 1)

	require.NoError(t, late.send())
	require.NoError(t, <-later)
	require.Equal(t, "later", dataOf(t, c, path))
	require.ErrorIs(t, gaveUp, context.DeadlineExceeded, "the strict fence waits, too")
}

func TestConcurrentWritesDoNotWaitForEachOther(t *testing.T) {
	t.Parallel()
	c := client(t, testserver.SharedZooKeeper(t).Addr())
	path := newNode(t, c, "/"+testargs.Name())
	heldBack, late := newLateClient(t, c)
	f, err := zk.NewFence(late)
	require.NoError(t, err)
	slow, ctx := make(chan error, 1), long(t)
	go func() { slow <- f.Set(ctx, path, 1, path, []byte("slow")) }()
	<-heldBack.Done()
	require.NoError(t, f.Set(ctx, path, 1, path, []byte("fast")))
	require.ErrorIs(t, late.send(), gozk.ErrBadVersion) // so the fence tries again
	require.NoError(t, <-slow)
}
