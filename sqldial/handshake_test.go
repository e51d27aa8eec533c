package sqldial

import (
	"net"
	"net/http/httptrace"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// listenOnLoopback also makes the process forget its silent addresses, before and after the test.
// So the test must not be parallel.
func listenOnLoopback(t *testing.T) net.Listener {
	forget := func() {
		silent.mu.Lock()
		defer silent.mu.Unlock()
		silent.all = nil
	}
	forget()
	t.Cleanup(forget)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { _ = listener.Close() })
	return listener
}

// dialSlowly dials with a handshake that takes delay. Package net calls the hook within the limit
// of the dial, so under synctest no packet need be dropped, and no real time passes.
func dialSlowly(t *testing.T, listener net.Listener, delay time.Duration) (*net.TCPConn, error) {
	trace := &httptrace.ClientTrace{ConnectStart: func(_, _ string) { time.Sleep(delay) }}
	ctx := httptrace.WithClientTrace(t.Context(), trace)
	conn, err := Dialer{}.DialContext(ctx, "tcp", listener.Addr().String())
	if err != nil {
		return nil, err
	}
	t.Cleanup(func() { _ = conn.Close() })
	return conn.(*net.TCPConn), nil
}

func TestADialOfAnIPAddressHasALimit(t *testing.T) {
	listener := listenOnLoopback(t)
	synctest.Test(t, func(t *testing.T) {
		_, err := dialSlowly(t, listener, 2*shortLimit)
		require.NoError(t, err)
		_, err = dialSlowly(t, listener, handshakeLimit+time.Millisecond)
		require.True(t, os.IsTimeout(err), "got %v", err)
	})
}

func TestTheDialerRemembersASilentAddress(t *testing.T) {
	former, successor := listenOnLoopback(t), listenOnLoopback(t)
	synctest.Test(t, func(t *testing.T) {
		_, err := dialSlowly(t, former, handshakeLimit+time.Millisecond)
		require.Error(t, err)
		_, err = dialSlowly(t, successor, time.Millisecond)
		require.NoError(t, err)
		time.Sleep(2 * loginTime)

		_, err = dialSlowly(t, former, 2*shortLimit)
		require.True(t, os.IsTimeout(err), "got %v", err)
	})
}
