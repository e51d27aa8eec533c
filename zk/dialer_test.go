package zk_test

import (
	"context"
	"fmt"
	"net"
	"testing"

	gozk "github.com/go-zookeeper/zk"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/zk"
)

// A Dialer that finds its servers through another ZooKeeper fails with that one's errors.
func TestAnErrorOfTheDialerIsNoAnswerOfTheServer(t *testing.T) {
	t.Parallel()
	addrs := one(testserver.SharedZooKeeper(t))
	for _, cause := range []error{gozk.ErrNoNode, gozk.ErrNodeExists, gozk.ErrBadVersion} {
		l := open(t, addrs, zk.Dialer(func(context.Context, string, string) (net.Conn, error) {
			return nil, fmt.Errorf("discovery: %w", cause)
		}))
		_, err := l.Status(long(t), "n")
		require.ErrorContains(t, err, "discovery")
		require.ErrorContains(t, l.Break(long(t), "n", 1), "discovery")
		for _, call := range []func(context.Context, string, ...fencelock.Option) (fencelock.Lock, error){l.TryAcquire, l.Acquire} {
			_, err = call(long(t), "n")
			require.ErrorContains(t, err, "discovery")
		}
	}
}
