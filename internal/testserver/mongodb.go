package testserver

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"testing"
)

// StartMongoDB starts a mongod with these further arguments, and returns its host:port.
func StartMongoDB(tb testing.TB, args ...string) (addr string) {
	tb.Helper()
	path := Binary(tb, "run scripts/conda mongod, and add .cache/bin to PATH", "mongod")
	dir := tempDir(tb)
	ready := func(int) error { // the root module has no client that could ask the server
		log, err := os.ReadFile(filepath.Join(dir, "mongod.log"))
		if err == nil && !bytes.Contains(log, []byte("Waiting for connections")) {
			return errors.New("it does not listen yet")
		}
		return err
	}
	p, err := startOnPort(func(port int) (Command, error) {
		addr = loopback(port)
		own := []string{"--bind_ip=127.0.0.1", "--port=" + strconv.Itoa(port), "--nounixsocket", "--dbpath=" + dir}
		return Command{Path: path, Dir: dir, Args: append(own, args...), Ready: ready}, nil
	})
	if err != nil {
		tb.Fatalf("testserver: %v", err)
	}
	p.endWith(tb)
	return addr
}
