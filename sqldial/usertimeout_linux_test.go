package sqldial

import (
	"io"
	"net"
	"net/http/httptrace"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

func userTimeoutOfSocket(t require.TestingT, fd int) time.Duration {
	millis, err := unix.GetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT)
	require.NoError(t, err)
	return time.Duration(millis) * time.Millisecond
}

func withSocket(t require.TestingT, conn *net.TCPConn, f func(fd uintptr)) {
	socket, err := conn.SyscallConn()
	require.NoError(t, err)
	require.NoError(t, socket.Control(f))
}

func userTimeoutOf(t require.TestingT, conn *net.TCPConn) (limit time.Duration) {
	withSocket(t, conn, func(fd uintptr) { limit = userTimeoutOfSocket(t, int(fd)) })
	return limit
}

// socketTo finds this process's connection to listener, which a dial has not returned yet.
func socketTo(t *testing.T, listener net.Listener) int {
	for fd := range 1024 {
		peer, _ := unix.Getpeername(fd)
		if p, ok := peer.(*unix.SockaddrInet4); ok && p.Port == listener.Addr().(*net.TCPAddr).Port {
			return fd
		}
	}
	require.FailNow(t, "no socket is connected to the listener")
	return -1
}

// For a host name, this is the only limit of the handshake.
func TestAHandshakeHasAUserTimeout(t *testing.T) {
	listener := listenOnLoopback(t)
	var limit time.Duration
	ctx := httptrace.WithClientTrace(t.Context(), &httptrace.ClientTrace{
		ConnectDone: func(_, _ string, _ error) {
			limit = userTimeoutOfSocket(t, socketTo(t, listener))
		},
	})
	conn, err := Dialer{}.DialContext(ctx, "tcp", listener.Addr().String())
	require.NoError(t, err)
	defer conn.Close()
	require.Equal(t, handshakeLimit, limit)
}

func TestAnOpenConnectionKeepsItsUserTimeout(t *testing.T) {
	listener := listenOnLoopback(t)
	synctest.Test(t, func(t *testing.T) {
		conn, err := dialSlowly(t, listener, time.Millisecond)
		require.NoError(t, err)
		require.Equal(t, silenceLimit, userTimeoutOf(t, conn))

		for range 2 {
			withSocket(t, conn, func(fd uintptr) { setUserTimeout(fd, 0) }) // as for a busy server
			time.Sleep(silenceLimit / 2)
			synctest.Wait()
			require.Equal(t, silenceLimit, userTimeoutOf(t, conn))
		}
	})
}

func TestTheUserTimeoutIsLiftedWhileTheServerDoesNotRead(t *testing.T) {
	listener := listenOnLoopback(t)
	conn, err := dialSlowly(t, listener, 0)
	require.NoError(t, err)
	server, err := listener.Accept()
	require.NoError(t, err)
	var transfer sync.WaitGroup
	defer transfer.Wait()
	defer server.Close()
	defer conn.Close()
	await := func(limit time.Duration) {
		t.Helper()
		require.EventuallyWithT(t, func(t *assert.CollectT) {
			limitRetransmissions(weak.Make(conn)) // in place of its timer
			require.Equal(t, limit, userTimeoutOf(t, conn))
		}, 30*time.Second, 10*time.Millisecond)
	}

	await(silenceLimit)
	transfer.Go(func() { _, _ = conn.Write(make([]byte, 32<<20)) }) // more than the buffers hold
	await(0)
	transfer.Go(func() { _, _ = io.Copy(io.Discard, server) })
	await(silenceLimit)
}
