package main

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

// A route forwards connections to a server. Unlike a testserver.Proxy, it can drop TCP's own
// packets, so that dials hang and keep-alive probes fail.
type route struct {
	t        *testing.T
	listener *net.TCPListener

	mu      sync.Mutex
	clients []*net.TCPConn
}

func newRoute(t *testing.T, address, server string) *route {
	var config net.ListenConfig
	config.SetMultipathTCP(false) // it would refuse the filter of drop
	listener, err := config.Listen(t.Context(), "tcp", address)
	require.NoError(t, err)
	r := &route{t: t, listener: listener.(*net.TCPListener)}
	t.Cleanup(func() { _ = listener.Close(); r.disconnect() })
	go forwardAll(r, server)
	return r
}

func (r *route) Addr() net.Addr { return r.listener.Addr() }
func (r *route) Close() error   { return r.listener.Close() }

func (r *route) Accept() (net.Conn, error) {
	client, err := r.listener.AcceptTCP()
	if err != nil {
		return nil, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.clients = append(r.clients, client)
	return client, nil
}

func (r *route) disconnect() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, client := range r.clients {
		_ = client.Close()
	}
}

// drop makes the kernel discard the packets for all sockets, until the caller calls heal.
func (r *route) drop() (heal func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	heals := []func(){dropPackets(r.t, r.listener)}
	for _, client := range r.clients {
		heals = append(heals, dropPackets(r.t, client))
	}
	return func() {
		for _, heal := range heals {
			heal()
		}
	}
}

// dropPackets does nothing to a socket that is closed.
func dropPackets(t *testing.T, socket syscall.Conn) (heal func()) {
	raw, err := socket.SyscallConn()
	require.NoError(t, err)
	filter := func(keep uint32) {
		program := []syscall.SockFilter{{Code: syscall.BPF_RET | syscall.BPF_K, K: keep}}
		_ = raw.Control(func(fd uintptr) {
			//lint:ignore SA1019 its successor is in another module
			failure := syscall.AttachLsf(int(fd), program) //nolint:staticcheck // see above
			if errors.Is(failure, syscall.EPERM) {
				testserver.Missing(t, "this kernel lets only root attach a filter to a TCP socket")
			}
			assert.NoError(t, failure)
		})
	}
	filter(0)
	return func() { filter(1 << 30) }
}

func waitsForAnOutage(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for an outage to end")
	}
	t.Parallel()
}

func migratedPostgres(t *testing.T) *testserver.Postgres {
	db := testserver.SharedPostgres(t).NewDatabase(t)
	assertAllSucceed(t, []*command{fence(t, on(db.URL()), "migrate")})
	return db
}

// untilTold returns a job that prints "ran", and then runs until the caller calls end.
func untilTold(t *testing.T) (job []string, end func()) {
	file := filepath.Join(t.TempDir(), "running")
	require.NoError(t, os.WriteFile(file, nil, 0o600))
	return script("echo ran; while [ -e '" + file + "' ]; do sleep 0.2; done"),
		func() { require.NoError(t, os.Remove(file)) }
}

func TestAWaiterOutlastsAPartition(t *testing.T) {
	waitsForAnOutage(t)
	reconnect := func(r *route) {
		heal := dropPackets(r.t, r.listener)
		r.disconnect()
		time.Sleep(4 * time.Second)
		heal()
	}
	keepConnections := func(r *route) {
		heal := r.drop()
		time.Sleep(18 * time.Second)
		heal()
	}
	t.Run("it must reconnect", func(t *testing.T) { waitThrough(t, "", reconnect) })
	t.Run("it must reconnect, on two hosts", func(t *testing.T) {
		waitThrough(t, ","+nobody(t), reconnect)
	})
	t.Run("a long one, on two hosts", func(t *testing.T) {
		waitThrough(t, ","+nobody(t), keepConnections)
	})
}

func waitThrough(t *testing.T, moreHosts string, partition func(*route)) {
	t.Parallel()
	db := migratedPostgres(t)
	job, end := untilTold(t)
	holder := fence(t, on(db.URL()), append([]string{"run", "--name", "n", "--ttl", "1h"}, job...)...)
	holder.line()
	r := newRoute(t, "127.0.0.1:0", db.Addr())
	url := db.Via(r.Addr().String()+moreHosts) + "&application_name=waiter"
	waiter := fence(t, on(url), "run", "--name", "n", "--", "true")
	first := awaitWaiter(t, db, nil)
	r.disconnect() // later connections may have other limits than the first
	awaitWaiter(t, db, first)
	partition(r)
	end()
	assertAllSucceed(t, []*command{holder, waiter})
}

// awaitWaiter returns the pids of the waiter's connections, for requests and for notifications,
// once both have logged in. It ignores those of former.
func awaitWaiter(t *testing.T, db *testserver.Postgres, former []string) (pids []string) {
	testlock.Eventually(t, func() bool {
		pids = db.Strings(`SELECT pid::text FROM pg_stat_activity
			WHERE datname = current_database() AND application_name = 'waiter' AND query <> ''`)
		pids = slices.DeleteFunc(pids, func(pid string) bool { return slices.Contains(former, pid) })
		return len(pids) > 1
	}, "the waiter has two connections")
	return pids
}

func TestAReleaseOutlastsAShortPartition(t *testing.T) {
	waitsForAnOutage(t)
	db := migratedPostgres(t)
	r := newRoute(t, "127.0.0.1:0", db.Addr())
	job, end := untilTold(t)
	holder := fence(t, on(db.Via(r.Addr().String())),
		append([]string{"run", "--name", "n", "--ttl", "1h"}, job...)...)
	holder.line()
	heal := dropPackets(t, r.listener)
	r.disconnect()
	end()
	time.Sleep(4 * time.Second)
	heal()
	code, _, stderr := holder.wait()
	require.Zero(t, code, stderr)
	require.Empty(t, stderr, "cron would mail it")
	require.Empty(t, db.Strings("SELECT name FROM fencelock_locks WHERE owner IS NOT NULL"))
}

func TestARenewalGetsPastAVanishedAddressOfAName(t *testing.T) {
	waitsForAnOutage(t)
	db := migratedPostgres(t)
	first := newRoute(t, "127.0.0.1:0", db.Addr())
	_, port, _ := net.SplitHostPort(first.Addr().String())
	newRoute(t, "127.0.0.2:"+port, db.Addr())
	url := strings.Replace(db.Via("db.test:"+port), "sslmode=disable", "sslmode=prefer", 1)
	job, end := untilTold(t)
	holder := fence(t, append(on(url), resolveEnv+"=1"),
		append([]string{"run", "--name", "n"}, job...)...)
	holder.line()
	first.drop()
	time.Sleep(31 * time.Second) // the TTL
	end()
	assertAllSucceed(t, []*command{holder})
}

// resolveEnv gives the name db.test the addresses 127.0.0.1 and 127.0.0.2.
const resolveEnv = "FENCELOCK_TEST_RESOLVE"

func init() {
	if os.Getenv(resolveEnv) == "" {
		return
	}
	net.DefaultResolver.PreferGo = true
	net.DefaultResolver.Dial = func(context.Context, string, string) (net.Conn, error) {
		client, server := net.Pipe()
		go answerDNS(server) // ends when the resolver closes client
		return client, nil
	}
}

func answerDNS(conn io.ReadWriteCloser) {
	defer conn.Close()
	const question = "\x02db\x04test\x00" + "\x00\x01\x00\x01" // type A, class IN
	query := make([]byte, 512)                                 // its length, its id, and more
	if _, err := conn.Read(query); err != nil || !bytes.Contains(query, []byte(question)) {
		return
	}
	reply := append([]byte{query[2], query[3], 0x81, 0x80, 0, 1, 0, 2, 0, 0, 0, 0}, question...)
	for host := range byte(2) {
		reply = append(reply, question+"\x00\x00\x00\x00"+"\x00\x04"...) // TTL, length
		reply = append(reply, 127, 0, 0, host+1)
	}
	_, _ = conn.Write(append([]byte{0, byte(len(reply))}, reply...))
}

func TestTheCrontabOfTheHelpRunsAJobOnceAlthoughTheServerStalls(t *testing.T) {
	waitsForAnOutage(t)
	line := regexp.MustCompile(`0 3 \* \* \* fencelock (.*) -- `).FindStringSubmatch(aboutRun)
	require.NotNil(t, line)
	server := testserver.StartRedis(t)
	machine := func(job []string) *command {
		return fence(t, on("redis://"+server.Addr()), append(strings.Fields(line[1]), job...)...)
	}
	job, end := untilTold(t)
	first := machine(job)
	first.line()
	server.Pause()
	second := machine(script("echo ran"))
	time.Sleep(35 * time.Second)
	server.Resume()
	code, stdout, stderr := second.wait()
	assert.Zero(t, code, stderr)
	assert.Empty(t, stdout, "the second machine runs the job, too")
	end()
	assertAllSucceed(t, []*command{first})
}
