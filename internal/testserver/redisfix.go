package testserver

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// foreignKeys is how many keys of another application StartRedisInUse stores.
const foreignKeys = 1000

// StartRedisInUse starts a Redis as an administrator runs it: with a configuration file, which has
// these lines, and with a snapshot of another application's data. No argument overrides the file, so
// a setting survives Restart only if it has been written there.
func StartRedisInUse(tb testing.TB, lines ...string) *Redis {
	tb.Helper()
	path, dir := Binary(tb, redisAdvice, "redis-server"), tempDir(tb)
	config := filepath.Join(dir, "redis.conf")
	r := &Redis{}
	var err error
	r.Process, err = startOnPort(func(port int) (Command, error) {
		r.addr = loopback(port)
		text := fmt.Sprintf("bind 127.0.0.1\nport %d\ndir %q\n%s\n", port, dir, strings.Join(lines, "\n"))
		return Command{Path: path, Args: []string{config}, Dir: dir, Ready: r.ready}, os.WriteFile(config, []byte(text), 0o600)
	})
	if err != nil {
		tb.Fatalf("testserver: %v", err)
	}
	r.endWith(tb)
	r.Do("EVAL", "for i = 1, ARGV[1] do redis.call('SET', 'foreign:' .. i, i) end", "0", strconv.Itoa(foreignKeys))
	r.Do("SAVE")
	// As with much data, the next snapshot or rewrite takes a while. Advice that does not wait for it
	// then loses the data.
	r.Do("CONFIG", "SET", "rdb-key-save-delay", "200")
	return r
}

var (
	inBackquotes = regexp.MustCompile("`([^`]+)`")
	infoField    = regexp.MustCompile(`^(\w+):(\w+)$`)
)

// Follow does what a fix or a page says, and then kills and restarts a server of StartRedisInUse. It
// fails the test if the other application has lost a key.
//
// It runs each command that stands in backquotes. After INFO, it waits until the reply has all the
// NAME:VALUE that follow. Of ACL SAVE and CONFIG REWRITE, it runs the one that fits the server.
func (r *Redis) Follow(advice string) {
	r.tb.Helper()
	hasACLFile := r.Do("CONFIG", "GET", "aclfile").([]any)[1] != ""
	var section string
	for _, m := range inBackquotes.FindAllStringSubmatch(advice, -1) {
		words := strings.Fields(m[1])
		switch field := infoField.FindStringSubmatch(m[1]); {
		case field != nil:
			if !poll(startTime, func() bool { return r.Info(section)[field[1]] == field[2] }) {
				r.tb.Fatalf("testserver: INFO %s does not show %s: %v", section, m[1], r.Info(section))
			}
		case words[0] == "INFO":
			section = words[len(words)-1]
		case m[1] == "ACL SAVE" && !hasACLFile, m[1] == "CONFIG REWRITE" && hasACLFile:
		case words[0] == "CONFIG", words[0] == "ACL", words[0] == "BGREWRITEAOF":
			r.Do(words...)
		}
	}
	r.Restart()
	if left := len(r.Do("KEYS", "foreign:*").([]any)); left != foreignKeys {
		r.tb.Fatalf("testserver: %d of %d keys are left after this advice: %s", left, foreignKeys, advice)
	}
}
