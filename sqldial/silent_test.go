package sqldial

import (
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func openConn(t *testing.T) *net.TCPConn {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { _ = listener.Close() })
	conn, err := net.Dial("tcp", listener.Addr().String())
	require.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	return conn.(*net.TCPConn)
}

func TestOnlyAReplacedAddressGetsLessTime(t *testing.T) {
	earlier, rejected, kept := openConn(t), openConn(t), openConn(t)
	synctest.Test(t, func(t *testing.T) {
		var s silentAddresses
		after := func(d time.Duration) time.Duration { time.Sleep(d); return s.limit("a") }
		s.note("another database", earlier, 0)
		s.note("a", nil, handshakeLimit)
		require.Equal(t, handshakeLimit, after(2*loginTime), "this may be a partition")

		s.note("b", rejected, 0)
		require.Equal(t, handshakeLimit, after(loginTime/2), "the driver is still logging in")
		require.NoError(t, rejected.Close())
		require.Equal(t, handshakeLimit, after(loginTime), "b was a standby")

		s.note("b", kept, 0)
		require.Equal(t, shortLimit, after(2*loginTime))
		require.Equal(t, handshakeLimit, s.limit("b"))
		s.note("a", nil, shortLimit)
		require.Equal(t, handshakeLimit, after(silenceLimit/2), "a may be too far away for short dials")
		s.note("a", nil, handshakeLimit)
		require.Equal(t, shortLimit, after(0))
		s.note("a", earlier, 0)
		require.Equal(t, handshakeLimit, after(0), "a has answered")

		s.note("a", nil, handshakeLimit)
		time.Sleep(2 * time.Minute)
		s.note("b", kept, 0)
		require.Empty(t, s.all)
	})
}
