package zk_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	gozk "github.com/go-zookeeper/zk"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testargs"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/zk"
)

// waitToShare queues a reader. It returns when the reader knows its node and has asked for others.
func waitToShare(t *testing.T, addr, name string) (giveUp func()) {
	var entered, waiting atomic.Bool
	l := open(t, []string{addr}, noHeartbeats, tap(func(op uint32) bool {
		switch op {
		case opMulti:
			entered.Store(true)
		case opGetData:
			waiting.Store(entered.Load())
		}
		return true
	}))
	ctx, cancel := context.WithCancel(t.Context())
	result := make(chan error, 1)
	go func() {
		_, err := l.Acquire(ctx, name, fencelock.Shared())
		result <- err
	}()
	eventually(t, waiting.Load, "the reader waits")
	return func() {
		cancel()
		require.ErrorIs(t, <-result, context.Canceled)
	}
}

// A process that exits without Close sees no reply of a distant server.
func TestAWaitingReaderLeavesWithItsFirstRequest(t *testing.T) {
	t.Parallel()
	z, name := testserver.SharedZooKeeper(t), testargs.Name()
	c, p := client(t, z.Addr()), testserver.NewProxy(t, z.Addr())
	acquire(t, open(t, one(z), noHeartbeats), name)
	giveUp := waitToShare(t, p.Addr(), name)
	require.Len(t, queue(t, c, name), 2)
	p.Freeze(testserver.ToClient)
	defer p.Heal()
	giveUp()
	eventually(t, func() bool { return len(queue(t, c, name)) == 1 }, "the reader has left the queue")
}

func TestAWaitingReaderDeletesTheTokenOnlyIfItIsTheLast(t *testing.T) {
	t.Parallel()
	z, name := testserver.SharedZooKeeper(t), testargs.Name()
	c := client(t, z.Addr())
	holder := acquire(t, open(t, one(z)), name, fencelock.Shared())
	writer := parent(name) + "/_c_00000000000000000000000000000000-lock-"
	_, err := c.Create(writer, nil, gozk.FlagEphemeralSequential, gozk.WorldACL(gozk.PermAll))
	require.NoError(t, err)

	impatient := open(t, one(z))
	_, err = impatient.Acquire(long(t), name, fencelock.Shared(), fencelock.Wait(100*time.Millisecond))
	require.Error(t, err)
	require.NoError(t, impatient.Close(long(t)))
	require.Contains(t, queue(t, c, name), zk.SharedToken)

	giveUp := waitToShare(t, z.Addr(), name)
	release(t, holder)
	require.Contains(t, queue(t, c, name), zk.SharedToken, "the holder has seen another reader")
	giveUp()
	eventually(t, func() bool { return len(queue(t, c, name)) == 1 }, "only the writer is left")
}
