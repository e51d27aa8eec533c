package zk_test

import (
	"strings"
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

// busyName returns a name that changes hands before each of the Locker's first 20 reads of a node,
// a token of an earlier holder, and the number of those reads.
func busyName(t *testing.T) (l *zk.Locker, name string, old fencelock.Token, reads *atomic.Int32) {
	z, name := testserver.SharedZooKeeper(t), testargs.Name()
	c, reads := client(t, z.Addr()), new(atomic.Int32)
	old = acquire(t, open(t, one(z)), name).Token()
	return open(t, one(z), noHeartbeats, tap(func(op uint32) bool {
		if op == opGetData && reads.Add(1) <= 20 {
			addWriter(t, c, name)
			removeHolder(t, c, name)
		}
		return true
	})), name, old, reads
}

// Acquire begins with the same attempt, and enters the queue only after its refusal.
func TestTryAcquireIsRefusedAlthoughEachHolderLeavesBeforeItIsRead(t *testing.T) {
	t.Parallel()
	for _, opts := range [][]fencelock.Option{nil, {fencelock.Shared()}} {
		l, name, _, reads := busyName(t)
		_, err := l.TryAcquire(long(t), name, opts...)
		require.ErrorIs(t, err, fencelock.ErrHeld)
		require.EqualValues(t, 2, reads.Load())
	}
}

func TestStatusAndBreakReturnAlthoughEachHolderLeavesBeforeItIsRead(t *testing.T) {
	t.Parallel()
	l, name, old, reads := busyName(t)
	require.NoError(t, l.Break(long(t), name, old))
	status, err := l.Status(long(t), name)
	require.NoError(t, err)
	require.Equal(t, fencelock.Status{Held: true}, status)
	require.Less(t, int(reads.Load()), 10)
}

func TestBreakGivesUpAmongBusyReadersUntilAWriterHoldsThemBack(t *testing.T) {
	t.Parallel()
	z, name := testserver.SharedZooKeeper(t), testargs.Name()
	c, readers := client(t, z.Addr()), open(t, one(z))
	stuck := acquire(t, open(t, one(z)), name, fencelock.Shared())
	var rounds atomic.Int32
	far := open(t, one(z), noHeartbeats, tap(func(op uint32) bool {
		if op == opMulti && rounds.Add(1) <= 200 {
			if lock, err := readers.TryAcquire(long(t), name, fencelock.Shared()); err == nil {
				assert.NoError(t, lock.Release(long(t)))
			}
		}
		return true
	}))
	require.ErrorContains(t, far.Break(testlock.Bulk(t), name, stuck.Token()), "was not broken")
	status, err := readers.Status(long(t), name)
	require.NoError(t, err)
	require.Equal(t, 1, status.Shared)
	require.Equal(t, stuck.Token(), status.Token)

	rounds.Store(0)
	writer := wants(t, c, open(t, one(z)), name)
	require.NoError(t, far.Break(long(t), name, stuck.Token()))
	require.Greater(t, receive(t, writer).Token(), stuck.Token())
	require.ErrorIs(t, stuck.Release(long(t)), fencelock.ErrLost)
}

// The holder's name is not worth a listing for each node in the queue.
func TestAnAttemptInTheQueueDoesNotChaseTheHolder(t *testing.T) {
	t.Parallel()
	z, name := testserver.SharedZooKeeper(t), testargs.Name()
	c := client(t, z.Addr())
	acquire(t, open(t, one(z)), name, fencelock.Shared())
	var writes, reads atomic.Int32
	l := open(t, one(z), noHeartbeats, tap(func(op uint32) bool {
		switch {
		case op == opMulti && writes.Add(1) == 1:
			for range 20 {
				addWriter(t, c, name)
			}
		case op == opGetData:
			reads.Add(1)
			removeHolder(t, c, name)
		}
		return true
	}))
	_, err := l.TryAcquire(long(t), name, fencelock.Shared())
	require.ErrorIs(t, err, fencelock.ErrHeld)
	require.EqualValues(t, 3, reads.Load())
}

func addWriter(t *testing.T, c *gozk.Conn, name string) {
	node := parent(name) + "/_c_" + strings.Repeat("0", 32) + "-lock-"
	_, err := c.Create(node, nil, gozk.FlagEphemeralSequential, gozk.WorldACL(gozk.PermAll))
	assert.NoError(t, err)
}

func removeHolder(t *testing.T, c *gozk.Conn, name string) {
	assert.NoError(t, c.Delete(parent(name)+"/"+queue(t, c, name)[0], -1))
}
