package testserver

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"testing"
)

// RedisSentinel starts a sentinel that watches a primary as "main", and returns the address of the sentinel.
func RedisSentinel(tb testing.TB, primary *Redis) (addr string) {
	tb.Helper()
	host, port := hostPort(primary.Addr())
	sentinel := startSentinel(tb, fmt.Sprintf("sentinel monitor main %s %s 1\n", host, port))
	if !poll(startTime, func() bool { return primary.Do("PUBSUB", "NUMSUB", "__sentinel__:hello").([]any)[1] != int64(0) }) {
		tb.Fatalf("testserver: the sentinel does not connect to %s", primary.Addr())
	}
	return sentinel.addr
}

func startSentinel(tb testing.TB, settings string, args ...string) *Redis {
	tb.Helper()
	path, dir := Binary(tb, redisAdvice, "redis-server"), tempDir(tb)
	config := filepath.Join(dir, "sentinel.conf")
	args = append([]string{config, "--sentinel"}, args...)
	sentinel := &Redis{}
	ready := func(pid int) error {
		info, err := sentinel.Try("INFO", "server")
		if err == nil && fields(info)["process_id"] != strconv.Itoa(pid) {
			err = fmt.Errorf("another process answers at %s", sentinel.addr)
		}
		return err
	}
	process, err := startOnPort(func(own int) (Command, error) {
		sentinel.addr = loopback(own)
		text := fmt.Sprintf("bind 127.0.0.1\nport %d\n%s", own, settings)
		return Command{Path: path, Args: args, Dir: dir, Ready: ready}, os.WriteFile(config, []byte(text), 0o600)
	})
	if err != nil {
		tb.Fatalf("testserver: %v", err)
	}
	process.endWith(tb)
	sentinel.Process = process
	return sentinel
}
