package testserver

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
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
	dir := tempDir(tb)
	if err := os.WriteFile(filepath.Join(dir, redisSettings), []byte(strings.Join(lines, "\n")), 0o600); err != nil {
		tb.Fatalf("testserver: %v", err)
	}
	return startRedisInUse(tb, dir)
}

// StartTwin is StartRedisInUse for a server that shares the start-up settings of r, as the pods of
// one chart do.
func (r *Redis) StartTwin() *Redis {
	r.tb.Helper()
	dir := tempDir(r.tb)
	if err := os.Symlink(filepath.Join(r.Dir(), redisSettings), filepath.Join(dir, redisSettings)); err != nil {
		r.tb.Fatalf("testserver: %v", err)
	}
	return startRedisInUse(r.tb, dir)
}

// redisSettings is the file with the start-up settings. redis.conf includes it.
const redisSettings = "settings.conf"

func startRedisInUse(tb testing.TB, dir string) *Redis {
	tb.Helper()
	path, config := Binary(tb, redisAdvice, "redis-server"), filepath.Join(dir, "redis.conf")
	r := &Redis{}
	var err error
	r.Process, err = startOnPort(func(port int) (Command, error) {
		r.addr = loopback(port)
		text := fmt.Sprintf("bind 127.0.0.1\nport %d\ndir %q\ninclude %q\n", port, dir, filepath.Join(dir, redisSettings))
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

// Follow does what a fix says, or the section that it links to. Then it kills and restarts a server
// of StartRedisInUse. It fails the test if the other application has lost a key.
func (r *Redis) Follow(fix string) {
	r.tb.Helper()
	if linkToSection.MatchString(fix) {
		fix = strings.Join(Steps(r.tb, fix), "")
	}
	r.Apply(fix)
	r.Restart()
	if left := len(r.Do("KEYS", "foreign:*").([]any)); left != foreignKeys {
		r.tb.Fatalf("testserver: %d of %d keys are left after this advice: %s", left, foreignKeys, fix)
	}
}

var (
	infoField   = regexp.MustCompile(`^(\w+):(\w+)$`)
	settingLine = regexp.MustCompile(`^[a-z-]+ \w+$`)
)

// Apply runs each command that stands in backquotes, and puts each such setting into the start-up
// settings. After INFO, it waits until the reply has all the NAME:VALUE that follow. It saves a user
// with ACL SAVE or from ACL LIST, whichever fits the server.
func (r *Redis) Apply(advice string) {
	r.tb.Helper()
	hasACLFile := r.Do("CONFIG", "GET", "aclfile").([]any)[1] != ""
	var section string
	for _, code := range CodeSpans(advice) {
		words := strings.Fields(code)
		switch field := infoField.FindStringSubmatch(code); {
		case field != nil:
			if !poll(startTime, func() bool { return r.Info(section)[field[1]] == field[2] }) {
				r.tb.Fatalf("testserver: INFO %s does not show %s: %v", section, code, r.Info(section))
			}
		case words[0] == "INFO":
			section = words[len(words)-1]
		case settingLine.MatchString(code):
			r.setAtStartUp(words[0], code)
		case code == "CONFIG REWRITE":
			r.tb.Fatalf("testserver: some servers do not start after this advice: %s", advice)
		case code == "ACL SAVE" && !hasACLFile:
		case code == "ACL LIST" && !hasACLFile:
			for _, line := range r.Do(words...).([]any) {
				if user := strings.Fields(line.(string))[1]; user != "default" {
					r.setAtStartUp("user "+user, line.(string))
				}
			}
		case words[0] == "CONFIG", words[0] == "ACL", words[0] == "BGREWRITEAOF":
			r.Do(words...)
		}
	}
}

// setAtStartUp puts a line into the start-up settings, in place of those that begin with name.
func (r *Redis) setAtStartUp(name, line string) {
	r.tb.Helper()
	path := filepath.Join(r.Dir(), redisSettings)
	text, err := os.ReadFile(path)
	if err != nil {
		r.tb.Fatalf("testserver: %v", err)
	}
	lines := slices.DeleteFunc(strings.Split(string(text), "\n"), func(old string) bool { return strings.HasPrefix(old, name+" ") })
	if err = os.WriteFile(path, []byte(strings.Join(append(lines, line), "\n")), 0o600); err != nil {
		r.tb.Fatalf("testserver: %v", err)
	}
}
