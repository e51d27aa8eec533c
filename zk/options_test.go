package zk_test

import (
	"slices"
	"testing"
	"time"

	gozk "github.com/go-zookeeper/zk"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/zk"
)

func hasSharedToken(t *testing.T, c *gozk.Conn, name string) bool {
	t.Helper()
	return slices.Contains(queue(t, c, name), zk.SharedToken)
}

// Those who shared a lock die without releasing it. Their token stays on the server, but the next exclusive holder ends it.
func TestTheTokenOfDeadSharersIsNotUsedAfterAnExclusiveLock(t *testing.T) {
	z := testserver.SharedZooKeeper(t)
	c, name := client(t, z.Addr()), t.Name()
	for _, waits := range []bool{false, true} {
		shared := acquire(t, open(t, one(z)), name, fencelock.Shared())
		writer := open(t, one(z))
		end := func() {
			require.True(t, hasSharedToken(t, c, name))
			require.NoError(t, c.Delete(parent(name)+"/"+queue(t, c, name)[0], -1)) // as the server does when a session expires
		}
		var alone fencelock.Lock
		if waits {
			got := wants(t, c, writer, name)
			end()
			alone = receive(t, got)
		} else {
			end()
			require.True(t, hasSharedToken(t, c, name), "otherwise this shows nothing")
			alone = acquire(t, writer, name)
		}
		require.False(t, hasSharedToken(t, c, name))
		require.Greater(t, alone.Token(), shared.Token())
		release(t, alone)
		next := acquire(t, writer, name, fencelock.Shared())
		require.Greater(t, next.Token(), alone.Token())
		release(t, next)
		require.False(t, hasSharedToken(t, c, name), "the last one deletes it")
	}
}

// The first one who shares a lock stores its token. If its node was deleted just before, and somebody else has had the lock alone,
// it must not do that. Otherwise a fence would refuse its token.
func TestALateSharedTokenIsNotStored(t *testing.T) {
	z := testserver.SharedZooKeeper(t)
	p, c, name := testserver.NewProxy(t, z.Addr()), client(t, z.Addr()), t.Name()
	l, other := open(t, []string{p.Addr()}, fencelock.TTL(40*time.Second)), open(t, one(z))
	release(t, acquire(t, l, name)) // so that it is connected, and does not look at the queue first
	p.Freeze(testserver.ToClient)
	got := make(chan testlock.Result, 1)
	go func() {
		lock, err := l.Acquire(long(t), name, fencelock.Shared())
		got <- testlock.Result{Lock: lock, Err: err}
	}()
	eventually(t, func() bool { return len(queue(t, c, name)) == 1 }, "the node is created")
	require.NoError(t, c.Delete(parent(name)+"/"+queue(t, c, name)[0], -1))
	alone := acquire(t, other, name)
	release(t, alone)
	p.Heal()
	lock := receive(t, got)
	require.Greater(t, lock.Token(), alone.Token())
	release(t, lock)
}

// go-zookeeper's own Lock does not ignore foreign nodes, so it has to understand those of shared locks.
func TestSharedLocksExcludeTheClientsOwnLock(t *testing.T) {
	z := testserver.SharedZooKeeper(t)
	c, name := client(t, z.Addr()), t.Name()
	shared := acquire(t, open(t, one(z)), name, fencelock.Shared())
	theirs := gozk.NewLock(c, parent(name), gozk.WorldACL(gozk.PermAll))
	got := make(chan error, 1)
	go func() { got <- theirs.Lock() }()
	eventually(t, func() bool { return len(queue(t, c, name)) == 3 }, "the other queues")
	_, err := open(t, one(z)).TryAcquire(long(t), name, fencelock.Shared())
	require.ErrorIs(t, err, fencelock.ErrHeld)
	require.Empty(t, got)
	release(t, shared)
	require.NoError(t, <-got)
	require.NoError(t, theirs.Unlock())
}
