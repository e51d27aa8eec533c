package testserver

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"testing"
)

// MongoDB is a mongod that accepts fail points. The root module has no client for it, so we learn
// its state from its log.
type MongoDB struct {
	*Process
	addr string
}

// Addr returns host:port.
func (m *MongoDB) Addr() string { return m.addr }

// SharedMongoDB returns the replica set of one member that all tests of this binary share. Use a
// collection of your own.
func SharedMongoDB(tb testing.TB) *MongoDB {
	tb.Helper()
	path := mongod(tb, "mongod")
	m := share(tb, func(dir string) (sharedMongoDB, error) { return startSharedMongoDB(path, dir) })
	return &MongoDB{m.lend(tb, "StartMongoDBPrimary"), m.addr}
}

// StartMongoDBPrimary starts a replica set of one member.
func StartMongoDBPrimary(tb testing.TB) *MongoDB {
	tb.Helper()
	m, err := startMongoDBPrimary(mongod(tb, "mongod"), tempDir(tb))
	return ownMongoDB(tb, m, err)
}

// StartMongoDB starts a mongod with these further arguments. Without any, it is a standalone server.
func StartMongoDB(tb testing.TB, args ...string) *MongoDB {
	tb.Helper()
	m, err := startMongoDB(mongod(tb, "mongod"), tempDir(tb), args...)
	return ownMongoDB(tb, m, err)
}

// StartOldMongoDB starts a standalone server of the oldest version that we support.
func StartOldMongoDB(tb testing.TB) *MongoDB {
	tb.Helper()
	dir := dirOnTmpfs(shmDir, mongodRoom, tempDir(tb))
	tb.Cleanup(func() { _ = os.RemoveAll(dir) })
	m, err := startMongoDB(mongod(tb, "mongod-5.0"), dir)
	return ownMongoDB(tb, m, err)
}

// StartOldMongoDBPrimary starts a replica set of one member, of the oldest version that we support.
func StartOldMongoDBPrimary(tb testing.TB) *MongoDB {
	tb.Helper()
	m, err := startMongoDBPrimary(mongod(tb, "mongod-5.0"), tempDir(tb))
	return ownMongoDB(tb, m, err)
}

func mongod(tb testing.TB, program string) (path string) {
	tb.Helper()
	return Binary(tb, "run scripts/conda "+program+", and add .cache/bin to PATH", program)
}

func ownMongoDB(tb testing.TB, m *MongoDB, err error) *MongoDB {
	tb.Helper()
	if err != nil {
		tb.Fatalf("testserver: %v", err)
	}
	m.endWith(tb)
	return m
}

func startMongoDB(path, dir string, args ...string) (m *MongoDB, err error) {
	ready := func(pid int) error {
		if !mongodLogged(filepath.Join(dir, filepath.Base(path)+".log"), pid, "Waiting for connections") {
			return errors.New("it does not listen yet")
		}
		return nil
	}
	m = new(MongoDB)
	m.Process, err = startOnPort(func(port int) (Command, error) {
		m.addr = loopback(port)
		own := []string{
			"--bind_ip=127.0.0.1", "--port=" + strconv.Itoa(port), "--nounixsocket", "--dbpath=" + dir,
			"--wiredTigerCacheSizeGB=0.25", "--setParameter=enableTestCommands=1",
		}
		return Command{Path: path, Dir: dir, Args: append(own, args...), Ready: ready}, nil
	})
	return m, err
}

// mongodLogged looks only at the lines of one process, because a restart continues the log.
func mongodLogged(file string, pid int, text string) bool {
	log, _ := os.ReadFile(file)
	_, own, _ := bytes.Cut(log, fmt.Appendf(nil, `"pid":%d,`, pid))
	return bytes.Contains(own, []byte(text))
}

func startMongoDBPrimary(path, dir string) (*MongoDB, error) {
	m, err := startMongoDB(path, dir, "--replSet=test")
	if err != nil {
		return nil, err
	}
	if err = m.initiate(); err != nil {
		m.end()
		return nil, err
	}
	return m, nil
}

// initiate makes m the only member of its set, and waits until it accepts writes.
func (m *MongoDB) initiate() error {
	conn, err := net.Dial("tcp", m.addr)
	if err != nil {
		return err
	}
	defer conn.Close() //nolint:errcheck // the log tells the result
	if _, err = conn.Write(replSetInitiate()); err != nil {
		return err
	}
	if !poll(startTime, func() bool { return mongodLogged(m.log, m.PID(), "database writes are now permitted") }) {
		return fmt.Errorf("mongod has not become the primary:\n%s", m.Log())
	}
	return nil
}

// replSetInitiate returns the command {replSetInitiate: {}, $db: "admin"} in the wire protocol.
func replSetInitiate() []byte {
	sized := func(body string) string { // messages and documents begin with their whole length
		return string(binary.LittleEndian.AppendUint32(nil, uint32(4+len(body)))) + body
	}
	const (
		zero, opMsg = "\x00\x00\x00\x00", "\xdd\x07\x00\x00"
		header      = zero + zero + opMsg + zero + "\x00" // two ids, opcode, flags, kind of section
	)
	command := sized("\x03replSetInitiate\x00" + sized("\x00") + "\x02$db\x00\x06\x00\x00\x00admin\x00" + "\x00")
	return []byte(sized(header + command))
}
