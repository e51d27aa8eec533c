package zk_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	gozk "github.com/go-zookeeper/zk"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testargs"
	"github.com/fencelock/fencelock/internal/test/testfence"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/zk"
)

func setAll(ctx context.Context, f *zk.Fence, path string, names ...string) error {
	_, err := f.MultiAll(ctx, names, []fencelock.Token{1, 1}[:len(names)], &gozk.SetDataRequest{Path: path, Data: []byte("all"), Version: -1})
	return err
}

// readCounter counts the reads, with which each call of a fence begins.
type readCounter struct {
	zk.Client
	reads atomic.Int64
}

func (c *readCounter) Get(path string) ([]byte, *gozk.Stat, error) {
	c.reads.Add(1)
	return c.Client.Get(path)
}

func TestMultiAll(t *testing.T) {
	t.Parallel()
	testfence.RunSeveralNames(t, func(t *testing.T) testfence.Store {
		c := client(t, testserver.SharedZooKeeper(t).Addr())
		path, counter := newNode(t, c, "/"+testargs.Name()), &readCounter{Client: c}
		f, err := zk.NewFence(counter, fencelock.Prefix(testserver.Prefix(t)))
		require.NoError(t, err)
		write := func(f *zk.Fence) testfence.WriteAll {
			return func(ctx context.Context, names []string, tokens []fencelock.Token) error {
				results, failure := f.MultiAll(ctx, names, tokens, &gozk.SetDataRequest{Path: path, Version: -1})
				assert.True(t, failure != nil || len(results) == 1, "the results belong to ops")
				return failure
			}
		}
		return testfence.Store{
			Read: f.Admit, Write: write(f), WriteStrict: write(f.Strict()),
			Sent: func() int { return int(counter.reads.Load()) },
			Writes: func() int {
				_, stat, failure := c.Get(path)
				require.NoError(t, failure)
				return int(stat.Version)
			},
		}
	})
}

func TestMultiAllReportsAWrongVersionOfTheCallersOperation(t *testing.T) {
	t.Parallel()
	c := client(t, testserver.SharedZooKeeper(t).Addr())
	path := newNode(t, c, "/"+testargs.Name())
	f, err := zk.NewFence(c, fencelock.Prefix(testserver.Prefix(t)))
	require.NoError(t, err)
	names := []string{"a", "b"}
	results, err := f.MultiAll(long(t), names, []fencelock.Token{5, 5}, &gozk.SetDataRequest{Path: path, Version: 7})
	require.ErrorIs(t, err, gozk.ErrBadVersion)
	require.Len(t, results, 1)
	require.NoError(t, setAll(long(t), f, path, names...), "the failed write has admitted a token")
}

func TestMultiAllSeesAHolderThatCameAfterItsRead(t *testing.T) {
	t.Parallel()
	c := client(t, testserver.SharedZooKeeper(t).Addr())
	path := newNode(t, c, "/"+testargs.Name())
	heldBack, late := newLateClient(t, c)
	f, err := zk.NewFence(late, fencelock.Prefix(testserver.Prefix(t)))
	require.NoError(t, err)
	slow, ctx := make(chan error, 1), long(t)
	go func() { slow <- setAll(ctx, f, path, "a", "z") }()
	<-heldBack.Done()
	require.NoError(t, f.Admit(ctx, "z", 2))
	require.ErrorIs(t, late.send(), gozk.ErrBadVersion)
	require.Equal(t, &fencelock.StaleError{Name: "z", Have: 1, Want: 2}, <-slow)
	require.Empty(t, dataOf(t, c, path))
}

// The two writes have only the later name in common.
func TestAWriteWaitsForAnAbandonedOneUnderAnyName(t *testing.T) {
	t.Parallel()
	c := client(t, testserver.SharedZooKeeper(t).Addr())
	for _, names := range [][2][]string{{{"a", "z"}, {"z"}}, {{"z"}, {"a", "z"}}, {{"a", "z"}, {"b", "z"}}} {
		path := newNode(t, c, "/"+testargs.Name())
		ctx, late := newLateClient(t, c)
		f, err := zk.NewFence(late, fencelock.Prefix(testserver.Prefix(t)))
		require.NoError(t, err)
		require.ErrorIs(t, setAll(ctx, f, path, names[0]...), context.Canceled)
		impatient, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		require.ErrorIs(t, setAll(impatient, f, path, names[1]...), context.DeadlineExceeded, names)
		cancel()
		require.NoError(t, late.send())
		require.NoError(t, setAll(long(t), f, path, names[1]...))
	}
}
