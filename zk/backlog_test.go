package zk_test

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"

	gozk "github.com/go-zookeeper/zk"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/zk"
)

func TestANewNameLeavesNoContainerWhileTheServerIsBehind(t *testing.T) {
	t.Parallel()
	z := testserver.StartZooKeeper(t, testserver.NoReaping)
	var requests atomic.Int32
	c, other, l := client(t, z.Addr()), open(t, one(z)), open(t, one(z), noHeartbeats, counting(&requests))
	hasContainer := func(name string) bool {
		exists, _, err := c.Exists(parent(name))
		require.NoError(t, err)
		return exists
	}
	lockManyNames := func(prefix string) {
		for i := range zk.BacklogEvery {
			testlock.Cycle(t, l, fmt.Sprint(prefix, i))
		}
	}
	lockManyNames("a")
	testlock.Cycle(t, l, "early")
	require.True(t, hasContainer("early"))

	filler := &gozk.CreateRequest{Path: parent("old"), Acl: gozk.WorldACL(gozk.PermAll), Flags: gozk.FlagSequence}
	for range 10 {
		_, err := c.Multi(slices.Repeat([]any{filler}, zk.MaxBacklog/10)...)
		require.NoError(t, err)
	}
	lockManyNames("b")
	requests.Store(0)
	first := testlock.Cycle(t, l, "alone")
	require.Greater(t, testlock.Cycle(t, l, "alone"), first)
	require.EqualValues(t, 4, requests.Load())
	require.False(t, hasContainer("alone"))

	lock := acquire(t, l, "awaited")
	got := wants(t, c, other, "awaited")
	release(t, lock)
	release(t, receive(t, got))

	lock = acquire(t, l, "broken")
	require.NoError(t, other.Break(long(t), "broken", lock.Token()))
	next := acquire(t, other, "broken")
	require.ErrorIs(t, lock.Release(long(t)), fencelock.ErrLost)
	release(t, next)

	lock = acquire(t, l, "visited")
	ctx, leave := context.WithCancel(long(t))
	defer leave()
	require.ErrorIs(t, zk.QueueReader(ctx, other, "visited", func(string) { leave() }), context.Canceled)
	release(t, lock)
	require.True(t, hasContainer("visited"), "a late request of the reader may still name its version")
}
