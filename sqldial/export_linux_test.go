package sqldial

import (
	"net"
	"testing"
	"time"
	"weak"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

const ShortLimit = shortLimit

// CutOffPrimary returns an address that answers no dial. The dialer knows that it is silent, and
// takes a connection to a read replica for its successor.
func CutOffPrimary(t *testing.T) (address string) {
	// Linux drops each SYN while the accept queue is full. A socket filter may need root.
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	require.NoError(t, err)
	t.Cleanup(func() { _ = listener.Close() })
	socket, err := listener.SyscallConn()
	require.NoError(t, err)
	require.NoError(t, socket.Control(func(fd uintptr) { require.NoError(t, unix.Listen(int(fd), 0)) }))
	queued, err := net.Dial("tcp", listener.Addr().String())
	require.NoError(t, err)
	t.Cleanup(func() { _ = queued.Close() })

	address, replica := listener.Addr().String(), openConn(t)
	silent.note(address, nil, handshakeLimit)
	silent.mu.Lock()
	silent.all[address] = silence{time.Now(), weak.Make(replica), time.Now().Add(-2 * loginTime)}
	silent.mu.Unlock()
	require.Equal(t, shortLimit, silent.limit(address))
	return address
}
