package zk_test

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	gozk "github.com/go-zookeeper/zk"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testargs"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/zk"
)

// In these tests, what a process has read is out of date by the time that it acts.

// openSlow returns a Locker that runs a function from meanwhile before its next transaction or sync.
func openSlow(t *testing.T, addr string) (l *zk.Locker, meanwhile chan<- func()) {
	steps := make(chan func(), 1)
	t.Cleanup(func() { assert.Empty(t, steps, "the request has not come") })
	return open(t, []string{addr}, noHeartbeats, tap(func(op uint32) bool {
		if (op == opMulti || op == opSync) && len(steps) > 0 {
			(<-steps)()
		}
		return true
	})), steps
}

func TestTryAcquireOfAReaderSeesAWriterThatCameAfterItsListing(t *testing.T) {
	t.Parallel()
	z, name := testserver.SharedZooKeeper(t), testargs.Name()
	writer := open(t, one(z))
	reader, meanwhile := openSlow(t, z.Addr())
	meanwhile <- func() {
		_, err := writer.Acquire(long(t), name)
		assert.NoError(t, err)
	}
	_, err := reader.TryAcquire(long(t), name, fencelock.Shared())
	require.ErrorIs(t, err, fencelock.ErrHeld)
}

// Its turn comes before a heartbeat has told it of the deletion.
func TestAWaiterDoesNotHoldTheLockWithoutItsNode(t *testing.T) {
	t.Parallel()
	z, name := testserver.SharedZooKeeper(t), testargs.Name()
	c, other := client(t, z.Addr()), open(t, one(z))
	lock := acquire(t, other, name)
	got := wants(t, c, open(t, one(z), noHeartbeats), name)
	require.NoError(t, c.Delete(parent(name)+"/"+queue(t, c, name)[1], -1))
	release(t, lock)
	receive(t, got)
	_, err := other.TryAcquire(long(t), name)
	require.ErrorIs(t, err, fencelock.ErrHeld)
}

// Otherwise the next reader would get a greater token, and a fence would refuse the one that joined.
func TestTheLastReaderSparesTheTokenOfOneThatJoinsAfterItsListing(t *testing.T) {
	t.Parallel()
	z := testserver.SharedZooKeeper(t)
	c, other := client(t, z.Addr()), open(t, one(z))
	slow, meanwhile := openSlow(t, z.Addr())
	for how, leave := range map[string]func(name string, join func()){
		"a holder releases": func(name string, join func()) {
			lock := acquire(t, slow, name, fencelock.Shared())
			meanwhile <- join
			release(t, lock)
		},
		"a waiter gives up": func(name string, join func()) {
			holder := acquire(t, other, name, fencelock.Shared())
			writer, err := c.Create(parent(name)+"/_c_"+strings.Repeat("0", 32)+"-lock-", nil,
				gozk.FlagEphemeralSequential, gozk.WorldACL(gozk.PermAll))
			require.NoError(t, err)
			ctx, cancel := context.WithCancel(long(t))
			defer cancel()
			giveUp := sync.OnceFunc(func() {
				release(t, holder) // leaves the token, because it sees the waiter
				meanwhile <- func() { assert.NoError(t, c.Delete(writer, -1)); join() }
				cancel()
			})
			require.ErrorIs(t, zk.QueueReader(ctx, slow, name, func(string) { giveUp() }), context.Canceled)
		},
	} {
		name := testargs.Name()
		var joined atomic.Int64
		leave(name, func() {
			if lock, err := other.Acquire(long(t), name, fencelock.Shared()); assert.NoError(t, err) {
				joined.Store(int64(lock.Token()))
			}
		})
		require.EqualValues(t, joined.Load(), testlock.Cycle(t, other, name, fencelock.Shared()), how)
	}
}

// The session reconnects to a follower that shows the node only after a sync or a write. We imitate
// that by deleting the node until then. If it stayed, it would block the lock for the whole session.
func TestAnUnconfirmedNodeIsRemovedAlthoughTheServerIsBehind(t *testing.T) {
	t.Parallel()
	z, name := testserver.SharedZooKeeper(t), testargs.Name()
	p, c := testserver.NewProxy(t, z.Addr()), client(t, z.Addr())
	l, meanwhile := openSlow(t, p.Addr())
	testlock.Cycle(t, l, testargs.Name()) // connects, and creates the folder
	newNode(t, c, parent(name))           // the server could remove an empty container
	p.Freeze(testserver.ToClient)
	undone := make(chan error, 1) // Acquire would write again before it has undone the attempt
	go func() { undone <- zk.QueueReader(long(t), l, name, func(string) {}) }()
	eventually(t, func() bool { return len(queue(t, c, name)) == 1 }, "the node is created")
	node := parent(name) + "/" + queue(t, c, name)[0]
	require.NoError(t, c.Delete(node, -1))
	meanwhile <- func() {
		_, err := c.Create(node, nil, gozk.FlagEphemeral, gozk.WorldACL(gozk.PermAll))
		assert.NoError(t, err)
	}
	p.Cut()
	p.Heal()
	require.Error(t, <-undone)
	testlock.Try(t, l, name)
}

// Unlike the first write of a token, the second does not change the node of the fence.
func TestASecondWriteSeesAHolderThatCameAfterItsRead(t *testing.T) {
	t.Parallel()
	c, ctx := client(t, testserver.SharedZooKeeper(t).Addr()), long(t)
	path := newNode(t, c, "/"+testargs.Name())
	direct, err := zk.NewFence(c)
	require.NoError(t, err)
	require.NoError(t, direct.Set(ctx, path, 1, path, []byte("first")))
	heldBack, late := newLateClient(t, c)
	f, err := zk.NewFence(late)
	require.NoError(t, err)
	slow := make(chan error, 1)
	go func() { slow <- f.Set(ctx, path, 1, path, []byte("stale")) }()
	<-heldBack.Done()
	require.NoError(t, direct.Admit(ctx, path, 2))
	_ = late.send()
	require.ErrorIs(t, <-slow, fencelock.ErrStale)
	require.Equal(t, "first", dataOf(t, c, path))
}
