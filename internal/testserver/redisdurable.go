package testserver

import (
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"
)

// StartDurableRedis is StartRedis with the block of configuration that docs/redis.md gives to users.
// So a test that kills the server shows that the documented settings are enough.
func StartDurableRedis(tb testing.TB, args ...string) *Redis {
	tb.Helper()
	_, file, _, _ := runtime.Caller(0)
	page, err := os.ReadFile(filepath.Join(filepath.Dir(file), "..", "..", "docs", "redis.md"))
	if err != nil {
		tb.Fatalf("testserver: %v", err)
	}
	block := regexp.MustCompile("(?s)```conf\n(.*?)```").FindSubmatch(page)
	if block == nil {
		tb.Fatalf("testserver: docs/redis.md has no block of configuration")
	}
	var settings []string
	for line := range strings.Lines(string(block[1])) {
		settings = append(settings, strings.Fields("--"+line)...)
	}
	return StartRedis(tb, append(settings, args...)...)
}
