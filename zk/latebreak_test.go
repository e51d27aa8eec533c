package zk_test

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/testserver"
)

// Break is held up before each of its requests in turn. Meanwhile its reader leaves, a writer has
// the lock, and a new reader creates the node of the token again.
func TestASlowBreakSparesLaterReaders(t *testing.T) {
	t.Parallel()
	z := testserver.SharedZooKeeper(t)
	l := open(t, []string{z.Addr()})
	const maxRequests = 20
	for request := int32(1); request <= maxRequests; request++ {
		name := fmt.Sprint(t.Name(), request)
		address, caught, goOn := holdRequest(t, z, name, request)
		breaker, first := open(t, []string{address}), acquire(t, l, name, fencelock.Shared())
		result := make(chan error, 1)
		go func() { result <- breaker.Break(long(t), name, first.Token()) }()
		select {
		case <-caught:
		case err := <-result:
			require.NoError(t, err)
			require.Greater(t, request, int32(3), "the proxy has seen the requests")
			return
		}
		release(t, first)
		release(t, acquire(t, l, name))
		later := acquire(t, l, name, fencelock.Shared())
		goOn()
		require.NoError(t, <-result)
		require.NoError(t, later.Release(long(t)), "Break was held up at request %d", request)
	}
	t.Fatal("Break makes too many requests")
}

// holdRequest starts a proxy that holds back the nth request that contains name, until goOn.
func holdRequest(t *testing.T, z *testserver.ZooKeeper, name string, n int32) (address string, caught <-chan struct{}, goOn func()) {
	readMessage := func(r *bufio.Reader) ([]byte, error) {
		length, err := r.Peek(4)
		if err != nil {
			return nil, err
		}
		message := make([]byte, 4+binary.BigEndian.Uint32(length))
		_, err = io.ReadFull(r, message)
		return message, err
	}
	var seen atomic.Int32
	reached, released := make(chan struct{}), make(chan struct{})
	proxy := testserver.NewFilteringProxy(t, z.Addr(), readMessage, func(testserver.ProxyLink) testserver.Filter {
		return func(dir testserver.Direction, message []byte) []byte {
			if dir == testserver.ToServer && bytes.Contains(message, []byte(name)) && seen.Add(1) == n {
				close(reached)
				<-released
			}
			return message
		}
	})
	goOn = sync.OnceFunc(func() { close(released) })
	t.Cleanup(goOn)
	return proxy.Addr(), reached, goOn
}
