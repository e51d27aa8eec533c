package zk_test

import (
	"context"
	"net"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/zk"
)

// A Dialer may refuse to connect, or close its connection, when the service shuts down.
func TestCloseFreesLocksWhileTheServerCanBeReached(t *testing.T) {
	z := testserver.SharedZooKeeper(t)
	for _, ended := range []string{"Dialer", "Connection"} {
		t.Run(ended, func(t *testing.T) {
			ctx, signal := context.WithCancel(t.Context())
			defer signal()
			var last atomic.Pointer[net.Conn]
			l := open(t, one(z), zk.Dialer(func(_ context.Context, network, addr string) (net.Conn, error) {
				conn, err := new(net.Dialer).DialContext(ctx, network, addr)
				last.Store(&conn)
				return conn, err
			}))
			testlock.Acquire(t, l, t.Name())
			if ended == "Dialer" {
				signal()
			} else {
				require.NoError(t, (*last.Load()).Close())
			}
			require.NoError(t, l.Close(testlock.Long(t)))
			require.Empty(t, queue(t, client(t, z.Addr()), t.Name()))
		})
	}
}
