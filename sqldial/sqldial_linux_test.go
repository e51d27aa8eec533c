package sqldial_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/internal/test/testshort"
	"github.com/fencelock/fencelock/sqldial"
)

func TestMain(m *testing.M) {
	testshort.ByDefault()
	m.Run()
}

func slow(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for a limit of the dialer")
	}
}

func listen(t *testing.T, network, address string) net.Listener {
	var config net.ListenConfig
	config.SetMultipathTCP(false) // it would refuse the filter of vanish
	listener, err := config.Listen(t.Context(), network, address)
	require.NoError(t, err)
	t.Cleanup(func() { _ = listener.Close() })
	return listener
}

// connect leaves the closing of the client to its caller.
func connect(t *testing.T, listener net.Listener) (client, server net.Conn) {
	addr := listener.Addr()
	client, err := sqldial.Dialer{}.DialContext(t.Context(), addr.Network(), addr.String())
	require.NoError(t, err)
	server, err = listener.Accept()
	require.NoError(t, err)
	t.Cleanup(func() { _ = server.Close() })
	deadline := time.Now().Add(40 * time.Second)
	require.NoError(t, errors.Join(client.SetDeadline(deadline), server.SetDeadline(deadline)))
	return client, server
}

// vanish makes the kernel drop every packet for a connection or a listener.
func vanish(t *testing.T, socket syscall.Conn) {
	raw, err := socket.SyscallConn()
	require.NoError(t, err)
	dropAll := []syscall.SockFilter{{Code: syscall.BPF_RET | syscall.BPF_K}}
	require.NoError(t, raw.Control(func(fd uintptr) {
		//lint:ignore SA1019 its successor is in another module
		err = syscall.AttachLsf(int(fd), dropAll) //nolint:staticcheck // see above
	}))
	if errors.Is(err, syscall.EPERM) {
		testserver.Missing(t, "this kernel lets only root attach a filter to a TCP socket")
	}
	require.NoError(t, err)
}

func TestAConnectionToAVanishedHostFails(t *testing.T) {
	slow(t)
	t.Parallel()
	var requests sync.WaitGroup
	for _, size := range []int{0, 100, 200_000} {
		client, server := connect(t, listen(t, "tcp", "127.0.0.1:0"))
		vanish(t, server.(*net.TCPConn))
		requests.Go(func() {
			defer client.Close()
			start := time.Now()
			_, err := client.Write(make([]byte, size))
			if err == nil {
				_, err = client.Read(make([]byte, 1))
			}
			assert.ErrorIs(t, err, syscall.ETIMEDOUT, "a request of %d bytes", size)
			assert.Greater(t, time.Since(start), 5*time.Second, "the limit of the handshake has ended")
		})
	}
	requests.Wait()
}

func TestABusyServerMayLeaveALargeRequestUnread(t *testing.T) {
	slow(t)
	t.Parallel()
	client, server := connect(t, listen(t, "tcp", "127.0.0.1:0"))
	defer client.Close()
	time.AfterFunc(time.Second, func() {
		_, _ = io.CopyN(io.Discard, server, 1<<20)
		time.Sleep(13 * time.Second) // a slow statement in the middle of a batch
		_, _ = io.Copy(io.Discard, server)
	})
	_, err := client.Write(make([]byte, 32<<20))
	require.NoError(t, err)
}

// dial sets no deadline, because package net would divide that among the addresses.
func dial(t *testing.T, address string) (net.Conn, error) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	defer time.AfterFunc(30*time.Second, cancel).Stop()
	conn, err := sqldial.Dialer{}.DialContext(ctx, "tcp4", address)
	if err == nil {
		t.Cleanup(func() { _ = conn.Close() })
	}
	return conn, err
}

func TestADialGivesUpOnAVanishedHost(t *testing.T) {
	slow(t)
	t.Parallel()
	listener := listen(t, "tcp", "127.0.0.1:0")
	vanish(t, listener.(*net.TCPListener))
	_, err := dial(t, listener.Addr().String())
	require.True(t, os.IsTimeout(err), err)
}

// It is not parallel, because the connections of other tests would count, too.
func TestAfterAFailoverNoDialWaitsLongForTheVanishedHost(t *testing.T) {
	slow(t)
	former := listen(t, "tcp", "127.0.0.1:0")
	vanish(t, former.(*net.TCPListener))
	_, err := dial(t, former.Addr().String())
	require.Error(t, err)
	_, err = dial(t, listen(t, "tcp", "127.0.0.1:0").Addr().String())
	require.NoError(t, err)
	start := time.Now()
	for range 6 { // the first may come before the connection counts as kept
		_, err = dial(t, former.Addr().String())
		require.True(t, os.IsTimeout(err), err)
	}
	require.Less(t, time.Since(start), 10*time.Second)
}

// nameOf returns a host name and port for listeners that have the same port. It replaces the
// resolver of the process, so the test must not be parallel.
func nameOf(t *testing.T, lookup time.Duration, listeners ...net.Listener) string {
	answer := func(conn net.Conn) {
		defer conn.Close()
		query := make([]byte, 512) // its length, its id, and more
		_, _ = conn.Read(query)
		reply := []byte{query[2], query[3], 0x81, 0x80, 0, 1, 0, byte(len(listeners)), 0, 0, 0, 0}
		const question = "\x02db\x04test\x00" + "\x00\x01\x00\x01" // type A, class IN
		reply = append(reply, question...)
		for _, l := range listeners {
			reply = append(reply, question+"\x00\x00\x00\x00"+"\x00\x04"...) // TTL, length
			reply = append(reply, l.Addr().(*net.TCPAddr).IP.To4()...)
		}
		_, _ = conn.Write(append([]byte{0, byte(len(reply))}, reply...))
	}
	original, delay := net.DefaultResolver, sync.OnceFunc(func() { time.Sleep(lookup) })
	t.Cleanup(func() { net.DefaultResolver = original })
	net.DefaultResolver = &net.Resolver{
		PreferGo: true,
		Dial: func(context.Context, string, string) (net.Conn, error) {
			delay()
			client, server := net.Pipe()
			go answer(server) // ends when the resolver closes client
			return client, nil
		},
	}
	return fmt.Sprint("db.test.:", listeners[0].Addr().(*net.TCPAddr).Port)
}

func TestADialWaitsForASlowLookup(t *testing.T) {
	slow(t)
	_, err := dial(t, nameOf(t, 2500*time.Millisecond, listen(t, "tcp", "127.0.0.1:0")))
	require.NoError(t, err)
}

func TestADialGetsPastASilentFirstAddress(t *testing.T) {
	slow(t)
	silent := listen(t, "tcp", "127.0.0.1:0")
	healthy := listen(t, "tcp", fmt.Sprint("127.0.0.2:", silent.Addr().(*net.TCPAddr).Port))
	vanish(t, silent.(*net.TCPListener))
	conn, err := dial(t, nameOf(t, 0, silent, healthy))
	require.NoError(t, err)
	require.Equal(t, healthy.Addr().String(), conn.RemoteAddr().String())
}

// A Unix socket refuses TCP_USER_TIMEOUT, as a sandbox can.
func TestARefusedOptionFailsNoDial(t *testing.T) {
	client, _ := connect(t, listen(t, "unix", filepath.Join(t.TempDir(), "s")))
	require.NoError(t, client.Close())
}

func TestTheGarbageCollectorClosesAForgottenConnection(t *testing.T) {
	_, server := connect(t, listen(t, "tcp", "127.0.0.1:0"))
	runtime.GC()
	runtime.GC()
	_, err := server.Read(make([]byte, 1))
	require.ErrorIs(t, err, io.EOF)
}
